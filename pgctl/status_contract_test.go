// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// TestContractSenderInLogin: a WAL sender that completes its login during a poll is not listed without its role, for
// which a member's would be reported as rogue.
func TestContractSenderInLogin(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		pg := lab.Init("a", "")
		err := os.WriteFile(filepath.Join(pg.Data, "pg_hba.conf"), []byte("local all all trust\nlocal replication all password\n"), 0o600)
		if err != nil {
			t.Fatal(err)
		}
		pg.Start()
		poll := pg.Conn()
		pgtest.Query(t, poll, "CREATE ROLE member LOGIN REPLICATION PASSWORD 'secret'")
		conn, err := net.Dial("unix", fmt.Sprintf("%s/.s.PGSQL.%d", lab.Dir, pg.Port))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		standby := pgproto3.NewFrontend(conn, conn)

		standby.Send(&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": "member", "replication": "true"}})
		awaitMessage[*pgproto3.AuthenticationCleartextPassword](t, standby)
		statements := splitScript(observeSQL)
		pgtest.Query(t, poll, "BEGIN; "+statements[0])
		standby.Send(&pgproto3.PasswordMessage{Password: "secret"})
		awaitMessage[*pgproto3.ReadyForQuery](t, standby)

		withoutRole := pgtest.Query(t, poll, "SELECT pid FROM pg_stat_get_wal_senders() JOIN pg_stat_get_activity(NULL) USING (pid) WHERE usesysid IS NULL")
		if lab.Version >= 18 && len(withoutRole) != 1 {
			t.Fatalf("%d senders lack their role, so the test shows nothing", len(withoutRole))
		}
		listSenders := statements[2]
		if during := pgtest.Query(t, poll, listSenders); len(during) > 0 {
			t.Errorf("the poll lists %q", during)
		}
		pgtest.Query(t, poll, "COMMIT")
		if next := pgtest.Query(t, poll, listSenders); len(next) != 1 || !strings.Contains(next[0], "|member|") {
			t.Errorf("the next poll lists %q", next)
		}
	})
}

// awaitMessage flushes what was sent, and reads up to a message of type M.
func awaitMessage[M pgproto3.BackendMessage](t *testing.T, f *pgproto3.Frontend) {
	t.Helper()
	err := f.Flush()
	for err == nil {
		var m pgproto3.BackendMessage
		m, err = f.Receive()
		if _, found := m.(M); found {
			return
		}
	}
	t.Fatal(err)
}
