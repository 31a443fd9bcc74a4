// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestLogin: psql gets the primary's address, and defaults for the variables that the user did not set.
func TestLogin(t *testing.T) {
	d := docs()["healthy"]
	d.Members = slices.Clone(d.Members)
	if to := primaryEnv(d); to != nil {
		t.Errorf("the address is not known, and is %v", to)
	}
	d.Members[0].Host, d.Members[0].Port = "10.0.0.1", 5433
	file := filepath.Join(t.TempDir(), "db")
	if err := os.WriteFile(file, []byte("shop\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, _ := call(map[string]string{"POSTGRES_DB": "plain"})
	if got := c.psqlEnv(nil); !slices.Contains(got, "PGDATABASE=plain") {
		t.Errorf("with POSTGRES_DB: %q", got)
	}
	c, _ = call(map[string]string{"POSTGRES_DB_FILE": file, "POSTGRES_USER": "boss", "PGUSER": "app"})
	c.Env = []string{"HOME=/root", "PGPORT=5432", "PGUSER=app", "PGPASSWORD=x", "TERM=xterm"}
	got := c.psqlEnv(primaryEnv(d))
	want := []string{"PGUSER=app", "PGPASSWORD=x", "TERM=xterm", "PGHOST=10.0.0.1", "PGPORT=5433", "PGUSER=app", "PGDATABASE=shop"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
	env := node(t, answer(http.StatusOK, docs()["alone"]))
	c, out := call(env)
	if code := Psql(t.Context(), c); code != exitNoPrimary || !strings.Contains(out.String(), "there is no primary: 2 of 3 nodes are needed; start pg1 or pg3") {
		t.Errorf("code %d: %s", code, out)
	}
}
