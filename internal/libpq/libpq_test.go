// SPDX-License-Identifier: Apache-2.0

package libpq

import (
	"os"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

// After Unset, pgx parses a connection string as it would in an empty environment.
func TestUnset(t *testing.T) {
	for name, value := range map[string]string{
		"PGSERVICE": "shop", "PGCHANNELBINDING": "require", "PGREQUIREAUTH": "md5", "PGTARGETSESSIONATTRS": "standby", "PGOPTIONS": "-c role=app",
		"PGCONNECT_TIMEOUT": "soon", "PGMINPROTOCOLVERSION": "9", "PGDATABASE": "shop", "PGQUORUM_NAME": "pg1",
	} {
		t.Setenv(name, value)
	}
	const conn = "host=/nowhere user=x sslmode=disable"
	if _, err := pgconn.ParseConfig(conn); err == nil {
		t.Fatal("pgx does not read these variables, so this test shows nothing")
	}
	Unset(os.Environ())
	cfg, err := pgconn.ParseConfig(conn)
	if err != nil || cfg.ChannelBinding == "require" || cfg.RequireAuth+cfg.Database != "" || cfg.ValidateConnect != nil || len(cfg.RuntimeParams) > 0 {
		t.Errorf("%+v, %v", cfg, err)
	}
	if os.Getenv("PGQUORUM_NAME") != "pg1" {
		t.Error("a variable that is not libpq's is gone")
	}
}

func TestForSocket(t *testing.T) {
	kept := []string{"PGUSER=app", "PGOPTIONS=-c search_path=app", "PGSSLMODE=verify-full", "PGSSLROOTCERT=/ca.crt", "PGSERVICEFILE=/services", "PGDATA=/data"}
	env := append([]string{"PGCHANNELBINDING=require", "PGSERVICE=shop", "PGSSLMODE=no-verify", "PGSSLROOTCERT=system", "PGSSLCERTMODE=require"}, kept...)
	if got := ForSocket(env); !slices.Equal(got, kept) {
		t.Errorf("got %q", got)
	}
}
