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

	"github.com/pgquorum/pgquorum/internal/clientauth"
)

// TestContractClientPath: a gateway's probe is asked for a password although the user's rules admit nobody, and a read-only
// default is found without a write (PROTOCOL 16.50).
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

	refusesWrites := func() bool {
		l, err := n.Problems(w.ctx, true)
		w.must(err)
		return len(l.With("writes_refused")) > 0
	}
	before := refusesWrites()
	w.alterSystem(n, "default_transaction_read_only = on")
	during := refusesWrites()
	w.sql(n, "CREATE ROLE writer; ALTER ROLE writer SET default_transaction_read_only = false")
	if after := refusesWrites(); before || !during || after {
		t.Errorf("writes count as refused: %t by default, %t with the setting, %t with a role that may write", before, during, after)
	}
}
