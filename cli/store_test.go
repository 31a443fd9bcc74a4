// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster/store"
)

func TestEntriesAreEscaped(t *testing.T) {
	var out strings.Builder
	Call{Stdout: &out}.printEntry(store.Entry{Version: 7, Key: "a\tb", Value: "ü \"x\" C:\\ \x1b[2J\n\u009b\u202e"})
	if want := "7\ta\\tb\tü \"x\" C:\\ \\x1b[2J\\n\\u009b\\u202e\n"; out.String() != want {
		t.Errorf("%q, want %q", out.String(), want)
	}
}

// TestListFullStore: JSON needs six bytes for each of these.
func TestListFullStore(t *testing.T) {
	all := make([]store.Entry, store.MaxTotalSize/store.MaxValue)
	for i := range all {
		all[i] = store.Entry{Key: fmt.Sprint(i), Value: strings.Repeat("<", store.MaxValue)}
	}
	c, out := call(node(t, answer(http.StatusOK, all)), "")
	if code := storeList(t.Context(), c); code != exitOK || strings.Count(out.String(), "<") != store.MaxTotalSize {
		t.Errorf("exit code %d: %.200s", code, out)
	}
}

// TestMalformedFlag: the error quotes the argument, which must not make it pass for that of an unknown flag.
func TestMalformedFlag(t *testing.T) {
	c, out := call(nil, "---not defined: -")
	if code := storePut(t.Context(), c); code != exitUsage {
		t.Errorf("exit code %d: %s", code, out)
	}
}

func TestPutValueWithDash(t *testing.T) {
	puts := make(chan string, 1)
	env := node(t, func(w http.ResponseWriter, r *http.Request) {
		value, _ := io.ReadAll(r.Body)
		puts <- r.URL.RawQuery + " " + string(value)
		answer(http.StatusOK, store.Entry{})(w, r)
	})
	for args, want := range map[string]string{
		"k -1": "key=k -1", "-- k -x": "key=k -x", "k -- -x --ttl 1s": "key=k&ttl=1s -x", "k --tll": "", "k v -1": "",
	} {
		c, out := call(env, strings.Fields(args)...)
		code, got := storePut(t.Context(), c), ""
		if len(puts) > 0 {
			got = <-puts
		}
		if got != want || (code == exitUsage) != (want == "") {
			t.Errorf("%s: puts %q, exit code %d: %s", args, got, code, out)
		}
	}
}

// TestWatchRefused: a refusal is JSON too, and must not be printed as an entry without a key.
func TestWatchRefused(t *testing.T) {
	refusal := map[string]string{"message": "this is a gateway"}
	c, out := call(node(t, answer(http.StatusNotFound, refusal)))
	code := storeWatch(t.Context(), c)
	if code == exitOK || !strings.Contains(out.String(), "this is a gateway") || strings.Contains(out.String(), "0\t") {
		t.Errorf("exit code %d: %s", code, out)
	}
}
