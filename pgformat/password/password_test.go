// SPDX-License-Identifier: Apache-2.0

package password

import "testing"

func TestMatches(t *testing.T) {
	for _, c := range []struct {
		stored, password string
		want             bool
	}{
		{Verifier("secret", 1), "secret", true},
		{Verifier("secret", 4096), "secret", true},
		{Verifier("secret", 4096), "Secret", false},
		{"md5" + "2c9526d0b7c2f3f4f6cdc9f1b1d0b1ab", "secret", false},
		{"", "secret", false},
		{"SCRAM-SHA-256$", "secret", false},
		{"SCRAM-SHA-256$0:AAAA$x:y", "secret", false},
		{"SCRAM-SHA-256$2000000000:AAAA$x:y", "secret", false}, // would take minutes
	} {
		if got := Matches(c.stored, "postgres", c.password); got != c.want {
			t.Errorf("%q is %q: %v", c.stored, c.password, got)
		}
	}
}

func TestFromEnv(t *testing.T) {
	for value, want := range map[string]string{"": "", "a b": "a b", "one\r": "one", "one\ntwo": "one", "pässwort": ""} {
		if got := FromEnv(value); got != want {
			t.Errorf("%q: %q, want %q", value, got, want)
		}
	}
}
