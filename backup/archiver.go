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
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// Every data node runs an Archiver. PID 1 tells it the cluster's state, and it reports a status back. In between,
// independent loops share that state under one mutex, so that one which waits for the bucket holds up no other.
//
// A cluster's backups are a folder in the bucket, its repository. A copy of the cluster's volumes would write to the
// same folder. So a primary first probes: it posts a question there, and becomes the writer if no other primary
// objects. The writer uploads the WAL, assigns base backups to nodes, and audits: it lists the repository to find out
// what could really be restored. In a takeover, an operator has the cluster begin another folder.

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
	changed      chan struct{}   // closed when state changes, or one loop has work for another
	lastPrimary  ClusterState    // the last state in which this node was the primary
	writer       activeWriter    // counts only while its key is that of the current state
	pendingProbe activeWriter    // the probe that was pending when the work loops ended
	status       cluster.Archive // the current archive status
	published    cluster.Archive // the status last passed to Tell
	caughtUpAt   time.Time       // the archive has all WAL from before this time
	folder       string          // the takeover folder that status describes
	shipped      shipped         // what the next audit must find in the bucket
	auditWanted  bool            // the next audit is not to wait for its usual time
	reship       atomic.Bool     // an audit has found something for the shipper to store again
	evidence     evidence        // how recent the last audit and the last answer of the bucket are
	problems     problems
}

// Serve archives WAL and takes base backups until ctx ends. The end of a base backup or a restore test may take long, as
// to delete its files, so that only tidied waits for it. A process may exit without: it may be killed at any time too.
func (a *Archiver) Serve(ctx context.Context) (tidied func()) {
	a.inspectVolume()
	a.updateStatus(func(out *cluster.Archive, _ *problems) { out.Key = cmp.Or(currentKey(a.Bucket), noKey) })
	var all, bases sync.WaitGroup
	bases.Go(func() {
		_ = os.RemoveAll(a.TrialDir) // an earlier process may have left a restore test
		a.runBaseBackups(ctx)        // takes those that are assigned to this node
	})
	all.Go(func() { a.runShipper(ctx) })   // probes, and uploads WAL
	all.Go(func() { a.runScheduler(ctx) }) // audits, and assigns base backups
	all.Go(func() { (&accessCheck{a: a}).run(ctx) })
	all.Go(func() { // the lag grows and the evidence ages also while the other loops are blocked on the bucket
		for ; ctx.Err() == nil; wait(ctx, nil, pollInterval) {
			a.expireClaims(time.Now())
			a.measureBacklog()
		}
	})
	all.Go(func() { // the writer objects to the probes of other primaries
		var w probeWatch
		for ; ctx.Err() == nil; wait(ctx, nil, probePollInterval) {
			a.watchProbes(ctx, &w, time.Now())
		}
	})
	all.Go(func() { // these leave the signs by which a copy is recognized while the original is down
		var c claimRenewal
		for ; ctx.Err() == nil; wait(ctx, nil, pollInterval) {
			a.adoptVolume()
			a.renewClaim(ctx, &c, time.Now())
		}
	})
	all.Wait()
	return bases.Wait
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
