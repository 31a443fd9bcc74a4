// SPDX-License-Identifier: Apache-2.0

package initdb

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestSettings(t *testing.T) {
	for _, c := range []struct {
		env  string
		want settings
		err  error
	}{
		{"POSTGRES_PASSWORD=p", settings{password: "p", user: "postgres", db: "postgres"}, nil},
		{"POSTGRES_PASSWORD=p POSTGRES_USER=bob", settings{password: "p", user: "bob", db: "bob"}, nil},
		{"POSTGRES_PASSWORD=p POSTGRES_USER=bob POSTGRES_DB=shop", settings{password: "p", user: "bob", db: "shop"}, nil},
		{"POSTGRES_HOST_AUTH_METHOD=trust", settings{user: "postgres", db: "postgres", method: "trust"}, nil},
		{"POSTGRES_PASSWORD= POSTGRES_HOST_AUTH_METHOD=md5", settings{user: "postgres", db: "postgres", method: "md5"}, errNoPassword},
	} {
		if got, err := readSettings(strings.Fields(c.env)); got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: %+v, %v", c.env, got, err)
		}
	}
}

// TestPasswordStaysPrivate: it is in no command line, and only the user's scripts have it in their environment.
func TestPasswordStaysPrivate(t *testing.T) {
	s := settings{password: "hunter2", user: "bob", db: "shop", args: "--locale='C'", walDir: "/wal"}
	line := s.initdbArgs("/bin/initdb", "/proc/self/fd/3")
	want := []string{"-c", `exec "$0" "$@" --locale='C'`, "/bin/initdb", "--username=bob", "--no-instructions", "--pwfile=/proc/self/fd/3", "--waldir=/wal"}
	if !slices.Equal(line, want) {
		t.Errorf("initdb: %q", line)
	}
	env := []string{"POSTGRES_PASSWORD=hunter2", "PGPASSWORD=hunter2", "POSTGRES_PASSWORD_FILE=/hunter2", "PGHOST=elsewhere", "LANG=C"}
	if got := WithoutPasswords(env); !slices.Equal(got, []string{"PGHOST=elsewhere", "LANG=C"}) {
		t.Errorf("a server has %q", got)
	}
	got := s.envForScripts(env[:1], "/data", "/sockets", "5433")
	want = []string{"POSTGRES_PASSWORD=hunter2", "PGPASSWORD=hunter2", "POSTGRES_USER=bob", "POSTGRES_DB=shop", "PGDATA=/data", "PGHOST=/sockets", "PGPORT=5433"}
	if !slices.Equal(got, want) {
		t.Errorf("scripts have %q", got)
	}
}

func TestHBARule(t *testing.T) {
	for method, want := range map[string]string{"": "scram-sha-256", "md5": "md5", "trust": "trust"} {
		if got := (settings{method: method}).hbaRule("scram-sha-256"); !strings.HasSuffix(got, "\nhost all all all "+want+"\n") {
			t.Errorf("%s: %q", method, got)
		}
	}
}
