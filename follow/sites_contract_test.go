// SPDX-License-Identifier: Apache-2.0

//go:build contract

package follow

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// hangTimeout only ends a test that would wait for ever.
const hangTimeout = 5 * time.Minute

const sourcePassword = "the-password-of-mover"

// sourceSQL creates the role of docs/guides/replicate.md#follow-another-server, and the table with its first row.
const sourceSQL = `CREATE ROLE mover LOGIN REPLICATION PASSWORD '` + sourcePassword + `' IN ROLE pg_read_all_settings;
	GRANT EXECUTE ON FUNCTION pg_read_file(text), pg_ls_dir(text), pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean),
		pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean) TO mover;
	CREATE TABLE t (id serial, name text);
	INSERT INTO t (name) VALUES ('first')`

const sourceRules = "local all all trust\nlocal replication all trust\nhost replication,all mover all scram-sha-256\n"

const rowsSQL = "SELECT string_agg(name, ' ' ORDER BY id) FROM t"

// sites holds the servers and nodes of a test. Create the plain servers before the first node, whose reaper would take the
// exit codes of initdb and pg_basebackup.
type sites struct {
	t        *testing.T
	lab      *pgtest.Lab
	children *proc.Children
}

// withSource runs a test with a plain primary that has the row "first".
func withSource(t *testing.T, test func(s *sites, source *pgtest.Server)) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s := &sites{t: t, lab: l}
		test(s, s.newSource("source"))
	})
}

func (s *sites) newSource(name string) *pgtest.Server {
	// Background writes of a standby would advance its control file at times that no test controls.
	server := s.lab.Init(name, "password_encryption=scram-sha-256\nbgwriter_lru_maxpages=0\ncheckpoint_timeout=1d\n")
	s.must(os.WriteFile(filepath.Join(server.Data, "pg_hba.conf"), []byte(sourceRules), 0o600))
	server.Start()
	server.One(sourceSQL)
	return server
}

// addressOf is the PGQUORUM_FOLLOW of these servers.
func addressOf(all ...*pgtest.Server) string {
	var hosts []string
	for _, server := range all {
		hosts = append(hosts, fmt.Sprint("127.0.0.1:", server.Port))
	}
	return "postgresql://mover:" + sourcePassword + "@" + strings.Join(hosts, ",")
}

func (s *sites) insert(server *pgtest.Server, name string) {
	s.t.Helper()
	server.One("INSERT INTO t (name) VALUES ('" + name + "')")
}

func (s *sites) expect(server *pgtest.Server, sql, want string) {
	s.t.Helper()
	if got := server.One(sql); got != want {
		s.t.Fatalf("%s: %s returns %q, want %q", server.Name, sql, got, want)
	}
}

func (s *sites) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *sites) refused(err error, why string) {
	s.t.Helper()
	if err == nil || !strings.Contains(err.Error(), why) {
		s.t.Fatalf("the result is %v, want a refusal with %q", err, why)
	}
}

// await polls a condition, and reports the last observation if it never holds.
func (s *sites) await(what string, observe func() (seen any, holds bool)) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), hangTimeout)
	defer cancel()
	var last any
	if poll.Until(ctx, 50*time.Millisecond, func() (holds bool, _ error) {
		last, holds = observe()
		return holds, nil
	}) != nil {
		s.t.Fatalf("timed out until %s; last seen: %+v", what, last)
	}
}
