// SPDX-License-Identifier: Apache-2.0

package s3

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// TestDir: what is in a directory outlives the server, with its metadata.
func TestDir(t *testing.T) {
	o := Options{Bucket: "backups", Dir: t.TempDir()}
	for _, first := range []bool{true, false} {
		server, err := New(o)
		if err != nil {
			t.Fatal(err)
		}
		listener := httptest.NewServer(server)
		b, err := bucket.Open("s3://backups/p?tls=off&endpoint="+listener.Listener.Addr().String(), bucket.Credentials{KeyID: "a", Secret: "b"})
		if err != nil {
			t.Fatal(err)
		}
		if first {
			if err := b.Put(t.Context(), "wal/1", strings.NewReader("x"), bucket.Options{Sum: "1", Once: true}); err != nil {
				t.Error(err)
			}
		}
		if info, err := b.Head(t.Context(), "wal/1"); err != nil || info.Sum != "1" || info.Size != 1 {
			t.Errorf("first %t: %+v, %v", first, info, err)
		}
		if list, err := b.List(t.Context(), "wal/"); err != nil || len(list) != 1 {
			t.Errorf("first %t: %+v, %v", first, list, err)
		}
		listener.Close()
	}
}

// TestControl: the control endpoint takes the server down and brings it back.
func TestControl(t *testing.T) {
	server, err := New(Options{Bucket: "backups"})
	if err != nil {
		t.Fatal(err)
	}
	listener := httptest.NewServer(server)
	defer listener.Close()
	for _, step := range []struct {
		fault string
		up    bool
	}{{"away", false}, {"away?times=0", true}, {"away?times=1", false}, {"", true}} {
		if step.fault != "" {
			answer, err := http.Post(listener.URL+"/-/"+step.fault, "", nil)
			if err != nil || answer.StatusCode != http.StatusOK {
				t.Fatal(answer, err)
			}
			answer.Body.Close()
		}
		// net/http does not retry a POST.
		answer, err := http.Post(listener.URL+"/backups/a?uploads", "", nil)
		if err == nil {
			answer.Body.Close()
		}
		if (err == nil) != step.up {
			t.Errorf("after %q: %v", step.fault, err)
		}
	}
	answer, err := http.Post(listener.URL+"/-/gone", "", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if text, _ := io.ReadAll(answer.Body); answer.StatusCode != http.StatusBadRequest || !strings.Contains(string(text), "there are away, ") {
		t.Errorf("%s: %s", answer.Status, text)
	}
}
