// SPDX-License-Identifier: Apache-2.0

package config

import (
	"slices"
	"testing"
)

// TestClientEnv: psql runs as the user of Postgres, so a superuser can read its variables.
func TestClientEnv(t *testing.T) {
	got := ClientEnv([]string{"TERM=xterm", "PGQUORUM_SECRET=a", "POSTGRES_PASSWORD=b", "AWS_SECRET_ACCESS_KEY=c", "AWS_SESSION_TOKEN=d", "PGUSER=ann"})
	if want := []string{"TERM=xterm", "PGUSER=ann"}; !slices.Equal(got, want) {
		t.Errorf("it gets %q, want %q", got, want)
	}
}

func TestResolveFileVariables(t *testing.T) {
	read := func(path string) ([]byte, error) { return []byte("from " + path + "\n\n"), nil }
	got, err := ResolveFileVariables([]string{"POSTGRES_PASSWORD_FILE=/p", "POSTGRES_USER=bob", "POSTGRES_DB=", "PGDATA=/d", "X=y"}, read)
	if want := []string{"PGDATA=/d", "X=y", "POSTGRES_PASSWORD=from /p", "POSTGRES_USER=bob"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, %v", got, err)
	}
	const twice = "error: both POSTGRES_USER and POSTGRES_USER_FILE are set (but are exclusive)"
	if _, err := ResolveFileVariables([]string{"POSTGRES_USER=bob", "POSTGRES_USER_FILE=/u"}, read); err == nil || err.Error() != twice {
		t.Errorf("both: %v", err)
	}
}
