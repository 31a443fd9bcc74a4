// SPDX-License-Identifier: Apache-2.0

//go:build contract

package follow

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

func (n *node) report() cluster.FollowStatus {
	status, _ := n.Status()
	return status
}

func (n *node) disk() pgctl.Disk {
	n.t.Helper()
	d, err := n.pg.Disk(n.t.Context())
	n.must(err)
	return d
}

func (s *sites) control(server *pgtest.Server) wal.Control {
	s.t.Helper()
	c, err := wal.ReadControl(server.Data)
	s.must(err)
	return c
}

// read returns a client's result or error. A node that follows must never answer as a primary.
func (n *node) read(sql string) string {
	n.t.Helper()
	c, err := n.db.Dial(pgtest.User)
	if err != nil {
		return err.Error()
	}
	defer c.Close(n.t.Context())
	rows, err := pgtest.TryQuery(c, "SELECT pg_is_in_recovery(), ("+sql+")")
	if err != nil {
		return err.Error()
	}
	result, isStandby := strings.CutPrefix(rows[0], "t|")
	if !isStandby {
		n.t.Fatalf("%s takes writes", n.db.Name)
	}
	return result
}

// awaitRows waits until the node reports a state, and a client reads exactly these rows there.
func (n *node) awaitRows(state cluster.FollowState, want string) {
	n.t.Helper()
	n.await(n.db.Name+" is "+string(state)+" with the rows "+want, func() (any, bool) {
		status := n.report()
		if status.State != state {
			return status, false
		}
		got := n.read(rowsSQL)
		return got, got == want
	})
}

// awaitKept waits until the node reports why it keeps its copy and does not follow.
func (n *node) awaitKept(why, rows string) {
	n.t.Helper()
	n.await(n.db.Name+" reports: "+why, func() (any, bool) {
		status := n.report()
		if status.State == cluster.FollowCloning || status.State == cluster.FollowStreaming {
			n.t.Fatalf("%s gives up its copy: %+v", n.db.Name, status)
		}
		return status, strings.Contains(status.Failure, why)
	})
	n.awaitRows(cluster.FollowDetached, rows)
}

// markCopy returns a check that no clone has replaced the data since. The open directory keeps its inode from being reused.
func (n *node) markCopy() (expectSame func()) {
	dir, err := os.Open(filepath.Join(n.db.Data, "base"))
	n.must(err)
	n.t.Cleanup(func() { dir.Close() })
	before, err := dir.Stat()
	n.must(err)
	return func() {
		n.t.Helper()
		if now, err := os.Stat(dir.Name()); err != nil || !os.SameFile(before, now) {
			n.t.Fatalf("%s was cloned again (%v)", n.db.Name, err)
		}
	}
}

// expectSaved checks that the WAL which pgquorum discarded names has a row. The export of rows has a time limit.
func (n *node) expectSaved(row string) {
	n.t.Helper()
	if all := n.pg.Discarded(); len(all) != 1 || n.filesWith(row, filepath.Join(all[0].Dir, "0*")) == nil {
		n.t.Fatalf("%s has not saved the row %s: %+v", n.db.Name, row, all)
	}
}

func (s *sites) filesWith(text, pattern string) (found []string) {
	paths, err := filepath.Glob(pattern)
	s.must(err)
	for _, path := range paths {
		if content, _ := os.ReadFile(path); strings.Contains(string(content), text) {
			found = append(found, path)
		}
	}
	return found
}

func exists(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name))
	return err == nil
}
