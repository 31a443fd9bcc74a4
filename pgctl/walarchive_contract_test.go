// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/replication/walarchive"
	"github.com/pgquorum/pgquorum/pgformat/wal"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// archiveCluster is a cluster whose WAL goes to a directory, with a base backup from its beginning. The test does what
// the agents would.
type archiveCluster struct {
	*testCluster
	share       string
	settings    []string
	nodes       []*node // those that run; the first is the primary
	base        *node
	reconcilers map[*node]*walarchive.Reconciler
	reports     map[*node]walarchive.Report
	rows        int
}

const manualCopy = "archive_command=test ! -f SHARE/%f && cp %p SHARE/%f"

// newArchiveCluster starts a primary and standbys. SHARE in a setting stands for the directory.
func newArchiveCluster(t *testing.T, standbys int, settings ...string) *archiveCluster {
	w := newTestCluster(t)
	a := &archiveCluster{testCluster: w, share: filepath.Join(w.dir, "share"), reconcilers: map[*node]*walarchive.Reconciler{}, reports: map[*node]walarchive.Report{}}
	w.must(os.Mkdir(a.share, 0o700))
	for _, s := range append([]string{"archive_mode=on"}, settings...) {
		a.settings = append(a.settings, "-c", strings.ReplaceAll(s, "SHARE", a.share))
	}
	first := a.member("a", 0xa)
	first.opt.Env = append(first.opt.Env, "POSTGRES_INITDB_ARGS=--auth-host=scram-sha-256 --wal-segsize=1")
	w.must(errors.Join(first.Init(w.ctx), first.Prepare(w.ctx), first.Start(w.ctx, StartSpec{})))
	_, err := first.EnsureRoles(w.ctx)
	w.must(err)
	a.nodes = []*node{first}
	w.sql(first, "CREATE TABLE t (x int)")
	a.base = w.node("base", 0xf)
	w.must(a.base.Clone(w.ctx, first.source(), 0, nil))
	for i := range standbys {
		a.join(string(rune('b'+i)), cluster.Incarnation(0xb+i))
	}
	return a
}

func (a *archiveCluster) member(name string, inc cluster.Incarnation) *node {
	n := a.node(name, inc)
	n.config.Args.Keep = append(n.config.Args.Keep, a.settings...)
	a.reconcilers[n] = n.ArchiveKeeper()
	return n
}

func (a *archiveCluster) join(name string, inc cluster.Incarnation) *node {
	n := a.member(name, inc)
	a.nodes = append(a.nodes, n)
	a.ensureSlots(a.nodes[0], a.slotTargets(a.nodes[0])...)
	a.must(errors.Join(n.Clone(a.ctx, a.nodes[0].source(), 0, nil), n.Start(a.ctx, StartSpec{Recovery: true, Settings: StandbySettings()})))
	a.follow(n, a.nodes[0], name)
	return n
}

func (a *archiveCluster) slotTargets(of *node) (list []cluster.SlotTarget) {
	for _, n := range a.nodes[1:] {
		if of == a.nodes[0] {
			list = append(list, activeMember(n.inc))
		}
	}
	return list
}

// maintainOnce has each node maintain the archive and its slots once.
func (a *archiveCluster) maintainOnce() {
	a.t.Helper()
	for _, n := range a.nodes {
		c := walarchive.Cluster{Serving: n == a.nodes[0]}
		for _, o := range a.nodes {
			if o != n {
				s, err := o.Observe(a.ctx)
				a.must(err)
				c.Peers = append(c.Peers, walarchive.Peer{
					Name: cluster.NodeName(o.name), Serving: o == a.nodes[0], Archived: a.reports[o].Archived, Host: "127.0.0.1", Port: o.port,
					Position: cluster.Position{Timeline: s.Receiver.Timeline, LSN: s.Receive},
				})
			}
		}
		r, err := a.reconcilers[n].Reconcile(a.ctx, c)
		a.must(err)
		a.reports[n] = r
		a.ensureSlots(n, a.slotTargets(n)...)
	}
}

// write adds a row in a segment of its own, and returns the name of that.
func (a *archiveCluster) write() string {
	a.rows++
	a.sql(a.nodes[0], "INSERT INTO t VALUES (1)")
	return a.sql(a.nodes[0], "SELECT pg_walfile_name(pg_switch_wal() - 1)")[0][0]
}

// awaitComplete waits until the primary reports that the archive has every complete segment and history file.
func (a *archiveCluster) awaitComplete() {
	a.t.Helper()
	deadline := time.Now().Add(time.Minute)
	a.must(poll.Until(a.ctx, 50*time.Millisecond, func() (bool, error) {
		a.maintainOnce()
		s, err := archiveServer{a.nodes[0].Postgres}.State(a.ctx)
		r := a.reports[a.nodes[0]]
		if time.Now().After(deadline) {
			return false, errors.New("the archive stays incomplete: last failed " + s.Stats.Failed + "; " + r.Incomplete)
		}
		return r.Archived.Histories == s.Flush.Timeline && s.Flush.LSN-r.Archived.Until < cluster.LSN(s.SegmentSize), err
	}))
}

// failOver kills the primary and promotes the next node. Its last row is in a segment that is not complete.
func (a *archiveCluster) failOver(to cluster.Timeline) {
	a.t.Helper()
	old := a.nodes[0]
	a.rows++
	a.sql(old, "INSERT INTO t VALUES (1)")
	end := parseLSN(a.sql(old, "SELECT pg_current_wal_flush_lsn()")[0][0])
	for _, n := range slices.Backward(a.nodes[1:]) { // the winner last, so that nobody is ahead of it
		a.awaitReceived(n, end)
		f, err := n.Fence(a.ctx)
		a.must(err)
		if end = f.Position.LSN; n == a.nodes[1] {
			a.must(errors.Join(old.Kill(), old.Gone(a.ctx)))
			_, err = n.Promote(a.ctx, to, f.Position)
			a.must(errors.Join(err, n.Apply(a.ctx, Settings{}), n.AwaitSettings(a.ctx)))
		}
	}
	a.nodes = a.nodes[1:]
	a.ensureSlots(a.nodes[0], a.slotTargets(a.nodes[0])...)
	for _, n := range a.nodes[1:] {
		a.follow(n, a.nodes[0], n.name)
	}
}

// breakArchive leaves the directory in place, because some releases of basic_archive do not even try without one.
func (a *archiveCluster) breakArchive()  { a.must(os.Chmod(a.share, 0)) }
func (a *archiveCluster) repairArchive() { a.must(os.Chmod(a.share, 0o700)) }

// checkRestore checks that Postgres, given only the archive's location, restores every row.
func (a *archiveCluster) checkRestore() {
	a.t.Helper()
	a.must(errors.Join(os.RemoveAll(a.base.dataFile("standby.signal")), os.WriteFile(a.base.dataFile("recovery.signal"), nil, 0o600)))
	out, err := a.base.runTool(a.ctx, toolSpec{name: "postgres", input: "SELECT count(*) FROM t\n", args: []string{
		"--single", "-D", a.base.opt.DataDir, "-c", "hot_standby=off", "-c", "restore_command=cp " + a.share + "/%f %p", "postgres",
	}})
	a.must(err)
	if got := regexp.MustCompile(`count = "(\d+)"`).FindStringSubmatch(out); got == nil || got[1] != strconv.Itoa(a.rows) {
		a.t.Errorf("%d rows were written, and a restore has %v", a.rows, got)
	}
}

// awaitArchived waits for a file without a pass, so that no standby learns of it.
func (a *archiveCluster) awaitArchived(name string) {
	a.waitFor(name+" is archived", func() bool { return fsinfo.HasEntry(a.nodes[0].dataFile("pg_wal/archive_status/" + name + ".done")) })
}

// TestContractArchiveAfterFailover: the primary dies with one segment archived that no standby knows about, and with
// others that the archive lacks. The archive is still unavailable when the next primary starts.
func TestContractArchiveAfterFailover(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Postgres14)
	for _, c := range []struct {
		name, setting string
		cut           bool // the last copy was interrupted
	}{
		{"the manual's cp", manualCopy, true},
		{"a guard", "archive_command=test ! -f SHARE/%f && cat %p >SHARE/%f", false},
		{"an unknown command that refuses to overwrite", "archive_command=set -C; cat %p >SHARE/%f", false},
		{"a library", "archive_library=basic_archive", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if strings.HasPrefix(c.setting, "archive_library") && slices.Max(pgtest.Versions()) < 15 {
				t.Skip("archive_library came with Postgres 15")
			}
			a := newArchiveCluster(t, 1, c.setting, "wal_keep_size=0", "basic_archive.archive_directory=SHARE")
			a.write()
			a.awaitComplete()
			twice := a.write()
			a.awaitArchived(twice)
			if c.cut {
				a.must(os.Truncate(filepath.Join(a.share, twice), 5000))
			}
			a.breakArchive()
			unarchived := a.write()
			for range 3 { // enough for a standby to recycle what no slot keeps
				a.write()
				a.must(a.nodes[0].Checkpoint(a.ctx))
				end := parseLSN(a.sql(a.nodes[0], "SELECT pg_current_wal_flush_lsn()")[0][0])
				a.waitFor("the standby has replayed", func() bool { return parseLSN(a.sql(a.nodes[1], "SELECT pg_last_wal_replay_lsn()")[0][0]) >= end })
				a.must(a.nodes[1].Checkpoint(a.ctx))
			}
			a.failOver(3)
			a.waitFor("the new primary fails too", func() bool {
				a.maintainOnce()
				return a.sql(a.nodes[0], "SELECT failed_count > 1 FROM pg_stat_archiver")[0][0] == "t"
			})
			a.repairArchive()
			if fsinfo.HasEntry(filepath.Join(a.share, unarchived)) {
				t.Fatalf("%s was archived: there is no gap to fill", unarchived)
			}
			a.awaitComplete()
			a.checkRestore()
			if !c.cut { // once is enough
				return
			}
			for range cluster.SegmentBytes >> 20 { // a slot moves in such steps
				a.write()
			}
			a.awaitComplete()
			a.must(a.nodes[0].Checkpoint(a.ctx))
			if fsinfo.HasEntry(a.nodes[0].dataFile("pg_wal/" + unarchived)) {
				t.Errorf("%s is archived, and still kept", unarchived)
			}
		})
	}
}

// TestContractArchiveOfOlderVersion: two failovers went by, and nobody maintained the archive. The node that catches up
// is a clone, which has no older history file. And a number that the lineage skips was used by a node whose history
// file must survive a cp without a guard.
func TestContractArchiveOfOlderVersion(t *testing.T) {
	needs.Declare(t, needs.Postgres14)
	a := newArchiveCluster(t, 1, "archive_command=cp %p SHARE/%f")
	a.awaitArchived(a.write())
	a.failOver(3)
	a.awaitArchived(a.write())
	a.must(os.Remove(filepath.Join(a.share, wal.HistoryName(3))))
	third, err := os.ReadFile(a.nodes[0].dataFile("pg_wal/" + wal.HistoryName(3)))
	a.must(err)
	void := append(slices.Clone(third), "\n3\t0/FF000000\tno recovery target specified\n"...)
	a.must(os.WriteFile(filepath.Join(a.share, wal.HistoryName(5)), void, 0o600))
	a.join("c", 0xc)
	a.awaitArchived(a.write())
	a.breakArchive()
	a.write()
	a.failOver(7)
	a.must(os.Remove(a.nodes[0].dataFile("pg_wal/" + wal.HistoryName(3))))
	a.repairArchive()
	a.awaitComplete()
	a.checkRestore()
	for timeline, want := range map[cluster.Timeline][]byte{3: third, 5: void} {
		if got, err := os.ReadFile(filepath.Join(a.share, wal.HistoryName(timeline))); err != nil || string(got) != string(want) {
			t.Errorf("the history of timeline %d is %q, not %q (%v)", timeline, got, want, err)
		}
	}
}

// TestContractArchiveOfAClone: a node is cloned while the archive is unavailable, and then elected. What it lacks comes
// from a standby, and if there is none, it reports the gap.
func TestContractArchiveOfAClone(t *testing.T) {
	needs.Declare(t, needs.Postgres14)
	for name, standbys := range map[string]int{"a standby has it": 1, "nobody has it": 0} {
		t.Run(name, func(t *testing.T) {
			a := newArchiveCluster(t, standbys, manualCopy)
			a.write()
			a.awaitComplete()
			a.breakArchive()
			unarchived := a.write()
			clone := a.join("z", 0x1a)
			a.nodes = slices.Insert(a.nodes[:standbys+1], 1, clone)
			a.maintainOnce()
			a.failOver(3)
			a.repairArchive()
			if fsinfo.HasEntry(clone.dataFile("pg_wal/"+unarchived)) || fsinfo.HasEntry(filepath.Join(a.share, unarchived)) {
				t.Fatalf("%s is not missing", unarchived)
			}
			a.awaitComplete()
			if trouble := a.reports[clone].Incomplete; standbys == 0 != strings.Contains(trouble, unarchived) {
				t.Errorf("trouble: %q", trouble)
			}
			if standbys > 0 {
				a.checkRestore()
			}
		})
	}
}

// TestContractArchiveAlways: all nodes send each file to one directory, with a command that fails for all but the
// first.
func TestContractArchiveAlways(t *testing.T) {
	needs.Declare(t, needs.Postgres14)
	a := newArchiveCluster(t, 2, "archive_mode=always", manualCopy)
	a.write()
	a.awaitComplete()
	a.failOver(3)
	a.awaitComplete()
	last := a.write()
	a.awaitComplete()
	for _, n := range a.nodes {
		a.waitFor(n.name+" is done with "+last, func() bool {
			a.maintainOnce()
			return fsinfo.HasEntry(n.dataFile("pg_wal/archive_status/" + last + ".done"))
		})
	}
	a.checkRestore()
}

// TestContractArchiveAfterACrash: a primary is killed while it copies a segment, and starts again.
func TestContractArchiveAfterACrash(t *testing.T) {
	needs.Declare(t, needs.Postgres14)
	a := newArchiveCluster(t, 0, manualCopy)
	n := a.nodes[0]
	a.awaitComplete()
	cut := a.write()
	a.awaitArchived(cut)
	status := n.dataFile("pg_wal/archive_status/" + cut)
	a.must(errors.Join(n.Kill(), n.Gone(a.ctx), os.Truncate(filepath.Join(a.share, cut), 5000), os.Rename(status+".done", status+".ready")))
	a.must(n.Start(a.ctx, StartSpec{}))
	a.write()
	a.awaitComplete()
	a.checkRestore()
}
