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
