// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Setup is the static configuration of an Archiver.
type Setup struct {
	Address     string
	Credentials bucket.Credentials
	Keep        time.Duration // retention period: the window for point-in-time recovery
	KeepMonthly int           // the number of monthly backups
	KeepEarlier time.Duration // the retention of the cluster's earlier repositories; zero: for good
	OnChange    bool          // base backups follow the amount of change, unless Archiver.Daily is set

	Cluster, Node string
	DataDir       string
	TrialDir      string // scratch directory for restore tests, on the data volume
	CopyFile      string // marker on the data volume: Address belongs to another cluster
	VolumeFile    string // marker on the data volume: tells a copied volume from the original
	StoreFile     string // PID 1's copy of the key-value store
	Program       string // path of the pgquorum binary
	NoTrial       bool   // restore tests are neither run nor expected
}

// Archiver runs one node's WAL archiving and base backups. It lives in a child process that fencing may kill at any
// time, so it derives its progress from the contents of the bucket.
type Archiver struct {
	Setup
	Bucket bucket.Bucket
	Daily  DailyTime
	Log    *slog.Logger
	Tell   func(cluster.Archive)                                                  // reports a changed status; must not block
	Run    func(ctx context.Context, args []string, input string) (string, error) // runs the image's postgres

	mu           sync.Mutex
	state        ClusterState
	changed      chan struct{} // closed when state changes, or one loop has work for another
	lastPrimary  ClusterState  // the last state in which this node was the primary
	writer       activeWriter
	pendingProbe activeWriter    // the probe that was pending when the work loops ended
	status       cluster.Archive // the current archive status
	published    cluster.Archive // the status last passed to Tell
	caughtUpAt   time.Time       // the archive has all WAL from before this time
	folder       string          // the takeover folder that status describes
	shipped      shipped
	auditWanted  bool
	reship       atomic.Bool // an audit has found something for the shipper to store again
	evidence     evidence
	problems     problems
}

// Serve archives WAL and takes base backups until ctx ends.
func (a *Archiver) Serve(ctx context.Context) {
	_ = os.RemoveAll(a.TrialDir)
	a.inspectVolume()
	a.updateStatus(func(out *cluster.Archive, _ *problems) { out.Key = cmp.Or(currentKey(a.Bucket), noKey) })
	var all sync.WaitGroup
	all.Go(func() { a.runShipper(ctx) })
	all.Go(func() { a.runScheduler(ctx) })
	all.Go(func() { a.runBaseBackups(ctx) })
	all.Go(func() { (&accessCheck{a: a}).run(ctx) })
	all.Go(func() { // the lag grows and the evidence ages also while the other loops are blocked on the bucket
		for ; ctx.Err() == nil; wait(ctx, nil, pollInterval) {
			a.expireClaims(time.Now())
			a.measureBacklog()
		}
	})
	all.Go(func() {
		var w probeWatch
		for ; ctx.Err() == nil; wait(ctx, nil, probePollInterval) {
			a.watchProbes(ctx, &w, time.Now())
		}
	})
	all.Go(func() {
		var c claimRenewal
		for ; ctx.Err() == nil; wait(ctx, nil, pollInterval) {
			a.adoptVolume()
			a.renewClaim(ctx, &c, time.Now())
		}
	})
	all.Wait()
}

// openRepository opens the cluster's repository, creating it if necessary.
func (a *Archiver) openRepository(ctx context.Context, state ClusterState) (*Repository, error) {
	f, err := a.repositoryFacts(state)
	if err != nil {
		return nil, err
	}
	return openOrCreateRepository(ctx, a.Bucket, f)
}

// repositoryFacts describes a new repository for this node's data.
func (a *Archiver) repositoryFacts(state ClusterState) (Facts, error) {
	c, err := wal.ReadControl(a.DataDir)
	if err != nil {
		return Facts{}, err
	}
	text, err := os.ReadFile(filepath.Join(a.DataDir, "PG_VERSION"))
	if err != nil {
		return Facts{}, err
	}
	major, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return Facts{}, err
	}
	id := RepositoryID(state.Cluster, major)
	if state.Folder != "" {
		id += "-" + state.Folder
	}
	return Facts{
		ID: id, Cluster: a.Cluster, System: c.SystemID, Postgres: major, Segment: c.WALSegmentSize, Began: time.Now().UTC(),
	}, nil
}

// wait returns when changed is closed, the timeout expires or ctx ends.
func wait(ctx context.Context, changed <-chan struct{}, limit time.Duration) {
	t := time.NewTimer(limit)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-t.C:
	}
}
