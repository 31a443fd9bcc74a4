// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/store"
)

func TestEntriesAreEscaped(t *testing.T) {
	var out strings.Builder
	Call{Stdout: &out}.printEntry(store.Entry{Version: 7, Key: "a\tb", Value: "ü \"x\" C:\\ \x1b[2J\n\u009b\u202e"})
	if want := "7\ta\\tb\tü \"x\" C:\\ \\x1b[2J\\n\\u009b\\u202e\n"; out.String() != want {
		t.Errorf("%q, want %q", out.String(), want)
	}
}
