// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

const labSegment = 1 << 20

// auditLab is a cluster on a virtual clock, with real Archivers and a directory as its bucket. Only Postgres is imitated: its
// base backups have one file and begin at the last checkpoint, and its WAL is zeros. The first node is the primary.
type auditLab struct {
	t         *testing.T
	dir, data string
	nodes     []servedNode
	wrote     time.Time
	writing   bool
	wrap      func(bucket.Bucket) bucket.Bucket // for the nodes that start from now on

	mu         sync.Mutex
	state      ClusterState
	checkpoint cluster.LSN
	taken      int           // base backups
	hold       time.Duration // how long each takes
}

// newAuditLab starts one node for each key, and waits for the first base backup.
func newAuditLab(t *testing.T, keys ...string) *auditLab {
	l := &auditLab{t: t, dir: t.TempDir(), data: newIdleArchiver(t).DataDir, nodes: make([]servedNode, len(keys)), checkpoint: labSegment + 40, hold: 5 * time.Second,
		state: ClusterState{Cluster: "0123456789abcdef", Timeline: 2, Before: cluster.History{{Timeline: 1, Switch: labSegment + 8}}, End: labSegment + 48,
			Claiming: true, StoreCopy: 1, Config: []cluster.ConfigVersion{{Version: 1, At: 1, Values: cluster.ConfigValues{"a": "b"}}}}}
	control := pgtest.ControlFile(5)
	binary.LittleEndian.PutUint32(control[228:], labSegment)
	binary.LittleEndian.PutUint32(control[292:], crc32.Checksum(control[:292], castagnoli))
	l.must(os.WriteFile(l.data+"/global/pg_control", control, 0o600), os.WriteFile(l.data+"/store", []byte(oneKeyStore), 0o600), os.Mkdir(l.data+"/pg_wal", 0o700))
	runBaseBackup = l.baseBackup
	t.Cleanup(func() { runBaseBackup = basebackup.Run })
	l.write(8)
	for i, key := range keys {
		l.start(i, key)
	}
	l.within(time.Minute, "the first base backup", l.healthy)
	return l
}

func (l *auditLab) must(errs ...error) {
	l.t.Helper()
	if err := errors.Join(errs...); err != nil {
		l.t.Fatal(err)
	}
}

func (l *auditLab) open(keys string) bucket.Bucket {
	b, err := bucket.Open("file://"+l.dir, bucket.Credentials{AgeKeys: keys})
	l.must(err)
	return b
}

func (l *auditLab) repo(keys string) *Repository {
	return &Repository{Facts{ID: "01234567-18", Segment: labSegment}, l.open(keys)}
}

// start starts or replaces a node.
func (l *auditLab) start(i int, keys string) {
	if l.nodes[i].kill != nil {
		l.nodes[i].kill()
	}
	a := &Archiver{Cluster: "shop", Node: fmt.Sprint("pg", i+1), DataDir: l.data, StoreFile: l.data + "/store", Keep: 48 * time.Hour, NoTrial: true,
		Bucket: l.open(keys), Log: slog.New(slog.NewTextHandler(l.t.Output(), nil)), Tell: func(cluster.Archive) {}}
	if l.wrap != nil {
		a.Bucket = l.wrap(a.Bucket)
	}
	ctx, cancel := context.WithCancel(l.t.Context())
	var running sync.WaitGroup
	running.Go(func() { a.Serve(ctx)() })
	l.nodes[i] = servedNode{a, func() { cancel(); running.Wait() }}
	l.t.Cleanup(l.nodes[i].kill)
}

func (l *auditLab) baseBackup(ctx context.Context, _ basebackup.Server, _ bool, to basebackup.Sink) (start, end cluster.Position, _ string, err error) {
	l.mu.Lock()
	l.taken++
	start, end = cluster.Position{Timeline: l.state.Timeline, LSN: l.checkpoint}, cluster.Position{Timeline: l.state.Timeline, LSN: l.state.End}
	hold := l.hold
	l.mu.Unlock()
	wait(ctx, nil, hold)
	return start, end, "", sendOneFile(to, "PG_VERSION", "18\n", "18\n")
}

func (l *auditLab) change(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

func (l *auditLab) walFile(at cluster.LSN) string {
	return filepath.Join(l.data, "pg_wal", lineage{l.state.Timeline, l.state.Before, labSegment}.segmentName(uint64(at)/labSegment))
}

// write adds at most one segment of WAL.
func (l *auditLab) write(bytes cluster.LSN) {
	l.change(func() { l.state.End, l.wrote = l.state.End+bytes, time.Now() })
	f, err := os.OpenFile(l.walFile(l.state.End), os.O_CREATE|os.O_WRONLY, 0o600)
	l.must(err, f.Truncate(labSegment), f.Close())
}

// nextSegment fills a segment, and waits until it is archived. A checkpoint then removes the earlier ones.
func (l *auditLab) nextSegment(checkpoint bool) {
	l.write(labSegment)
	end := l.state.End
	l.within(time.Minute, "archiving", func() bool { return l.status().Sent >= end })
	if checkpoint {
		l.change(func() { l.checkpoint = end - 8 })
		for at := end - labSegment; os.Remove(l.walFile(at)) == nil; at -= labSegment {
		}
	}
}

// failOver swaps the first two nodes.
func (l *auditLab) failOver() {
	l.change(func() {
		s := &l.state
		s.Before, s.Timeline = append(slices.Clone(s.Before), cluster.HistoryEntry{Timeline: s.Timeline, Switch: s.End}), s.Timeline+1
	})
	l.nodes[0], l.nodes[1] = l.nodes[1], l.nodes[0]
	l.write(8)
	l.within(time.Minute, "the new primary to archive", func() bool { return l.status().Sent == l.state.End })
}

func (l *auditLab) requestBackup() {
	l.t.Helper()
	l.state.Asked++
	l.within(time.Minute, "the requested backup", func() bool { return l.status().Answered == l.state.Asked && l.status().Failure == "" })
}

func (l *auditLab) status() cluster.Archive { return l.nodes[0].report() }

func (l *auditLab) healthy() bool {
	s := l.status()
	return s.Since != 0 && s.AllProblems().Trouble().String() == "" && s.Order == 0
}

func (l *auditLab) reports(code cluster.ProblemCode) bool {
	return len(l.status().AllProblems().With(code)) > 0
}

// tick does the agents' work for a second.
func (l *auditLab) tick() {
	if l.writing {
		l.write(8)
	}
	told := l.status()
	if token := told.Claim.Token; token != "" && !slices.Contains(l.state.Claims, token) {
		l.state.Claims = append(slices.Clone(l.state.Claims), token)
	}
	l.state.SawWriter = cmp.Or(told.Writes, l.state.SawWriter)
	for i, n := range l.nodes {
		s := l.state
		s.Self, s.Primary, s.Follows, s.Told = cluster.Incarnation(i+1), i == 0, i != 0, told
		for j, other := range l.nodes {
			r := other.report()
			if s.Awaited = max(s.Awaited, r.Awaits); j != i {
				s.Standbys = append(s.Standbys, StandbyInfo{ID: cluster.Incarnation(j + 1), Name: cluster.NodeName(other.Node), Streams: j != 0, Archives: true,
					Made: r.Made, Doing: r.Doing, Failed: r.Failed, Oldest: r.Oldest, Key: r.Key, Damaged: s.Damaged})
			}
		}
		if q := n.report().Inquiry; q != nil {
			s.Judged = *q
		}
		if have, _ := n.currentState(); !reflect.DeepEqual(have, s) {
			n.SetState(s)
		}
	}
	synctest.Sleep(time.Second)
}

func (l *auditLab) run(d time.Duration) {
	for range d / time.Second {
		l.tick()
	}
}

func (l *auditLab) within(limit time.Duration, what string, done func() bool) {
	l.t.Helper()
	for began := time.Now(); !done(); l.tick() {
		if time.Since(began) > limit {
			l.t.Fatalf("waited %s for %s: %+v, %v", limit, what, l.status(), l.status().AllProblems())
		}
	}
}

func (l *auditLab) objects() []bucket.Info {
	all, err := l.open("").List(l.t.Context(), "")
	l.must(err)
	return all
}

// lose deletes the objects whose keys contain a text.
func (l *auditLab) lose(text string) {
	l.t.Helper()
	all := slices.DeleteFunc(l.objects(), func(o bucket.Info) bool { return !strings.Contains(o.Key, text) })
	if len(all) == 0 {
		l.t.Fatalf("no object matches %q", text)
	}
	for _, o := range all {
		l.must(os.Remove(filepath.Join(l.dir, o.Key)))
	}
}

// restore reads from the bucket alone a base backup for the target, and all that Postgres would request to reach what is archived.
func (l *auditLab) restore(keys string, target time.Time) (*RestorePlan, error) {
	ctx, to := l.t.Context(), filepath.Join(l.data, "restored")
	p, err := PlanRestore(ctx, l.open(keys), RecoveryTarget{Time: target})
	if err != nil {
		return nil, err
	}
	f := newFetcher(p.Line, p.lineage, l.data)
	err = errors.Join(f.deliver(ctx, wal.HistoryName(l.state.Timeline), to),
		p.Line.walkBaseBackup(ctx, p.Base, func(int64) {}, func(Archive, *tar.Header, io.Reader) error { return nil }))
	for n := p.lineage.segmentNo(p.Base.Start.LSN); err == nil && p.lineage.segmentStart(n) < l.status().Sent; n++ {
		_, err = f.fetchOnce(ctx, p.lineage.segmentName(n), to)
	}
	return p, err
}

// cashClaims tries what the status and the catalog claim.
func (l *auditLab) cashClaims(keys string) {
	l.t.Helper()
	s := l.status()
	if s.Since != 0 {
		_, err := l.restore(keys, time.Time{})
		if first := time.Unix(s.Since, 0); err == nil && l.wrote.After(first) { // a target needs a later commit
			_, err = l.restore(keys, first)
		}
		l.must(err)
	}
	if s.Encrypted != 0 {
		l.requireEncrypted(time.Unix(s.Encrypted, 0))
	}
	if since := l.listedEncryption(); !since.IsZero() {
		l.requireEncrypted(since)
	}
}

func (l *auditLab) listedEncryption() time.Time {
	c, err := ReadCatalog(l.t.Context(), l.open(""))
	l.must(err)
	return c.Lines[0].EncryptedSince
}

func (l *auditLab) requireEncrypted(since time.Time) {
	l.t.Helper()
	for _, o := range l.objects() {
		if o.Modified.Before(since) || strings.HasSuffix(o.Key, ".json") || strings.Contains(o.Key, ".history") {
			continue
		}
		if text, err := os.ReadFile(filepath.Join(l.dir, o.Key)); err != nil || !bytes.HasPrefix(text, []byte("age")) {
			l.t.Fatalf("encrypted since %s, but not %s of %s: %v", since, o.Key, o.Modified, err)
		}
	}
}

func newAgeKey() string {
	key, _ := age.GenerateX25519Identity()
	return key.String()
}
