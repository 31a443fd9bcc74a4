// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// TestContractClientPath: a gateway's probe is asked for a password although the user's rules admit nobody
// (PROTOCOL 16.50).
func TestContractClientPath(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	w.must(os.WriteFile(n.dataFile("pg_hba.conf"), []byte("local all all trust\nhost all all all reject\n"), 0o600))
	_, err := n.RefreshHBA()
	w.must(err)
	w.waitFor("the new rules", func() bool {
		user, err := pgconn.Connect(w.ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=postgres sslmode=disable", n.port))
		if err == nil {
			w.must(user.Close(w.ctx))
		}
		return err != nil && strings.Contains(err.Error(), "pg_hba.conf rejects")
	})
	c, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", n.port))
	w.must(err)
	w.must(clientauth.Probe(c))
	w.must(c.Close())
}

// Writes count as refused if every database of the user's is read-only by default, wherever that is set.
func TestContractWritesRefused(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	const setting = " default_transaction_read_only "
	for _, step := range []struct{ sql, blames string }{
		{"SELECT", ""},
		{"ALTER DATABASE postgres SET" + setting + "= on", "their database"},
		{"CREATE DATABASE shop", ""},
		{"ALTER DATABASE postgres RESET" + setting, ""},
		{"ALTER DATABASE shop SET" + setting + "= true", "their database"},
		{"CREATE TABLE public.orders ()", ""}, // the application is in postgres, and shop is an archive
		{"ALTER ROLE ALL SET" + setting + "= on", "their database"},
		{"ALTER DATABASE shop SET" + setting + "= off", ""},
		{"ALTER DATABASE shop RESET" + setting, "every role"},
		{"ALTER ROLE ALL RESET" + setting, ""},
		{"ALTER SYSTEM", "the configuration"},
		{"CREATE ROLE writer", "the configuration"},
		{"ALTER ROLE writer SET" + setting + "= false", ""},
	} {
		if step.sql == "ALTER SYSTEM" {
			w.alterSystem(n, setting+"= on")
		} else {
			_, err := n.execFresh(w.ctx, "test", step.sql)
			w.must(err)
		}
		l, err := n.Problems(w.ctx, true)
		w.must(err)
		summary := l.With("writes_refused").Trouble().Summary
		if (summary == "") != (step.blames == "") || !strings.Contains(summary, step.blames) {
			t.Errorf("after %s: %q, want %q", step.sql, summary, step.blames)
		}
	}
}
