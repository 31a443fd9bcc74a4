// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// With the user's own archive_command or archive_library, a failover would leave a gap: a standby marks WAL as archived
// when it receives it, whether or not the primary has sent it. So PID 1 calls Reconcile regularly (PROTOCOL 12.13).
//
// The primary works out the progress, how far the archive is complete. Every node stores that, and a slot retains the
// later WAL. A new primary has PostgreSQL's archiver send everything from there on, by changing the files in
// pg_wal/archive_status. A lineage is a timeline with its ancestors, and a stub is a history file without any WAL, for
// a timeline number that an election has skipped.

// Server is the local Postgres instance, and access to the WAL of its peers.
type Server interface {
	// Pid returns the postmaster's PID, or zero if none runs.
	Pid() int
	State(ctx context.Context) (State, error)
	// SwitchWAL ends the current segment, even if nothing was written to it.
	SwitchWAL(ctx context.Context) error
	// Wake makes the archiver process scan for files now, instead of within a minute.
	Wake(archiver int)
	// Shell runs a command as the archiver would, and returns its exit code.
	Shell(ctx context.Context, command string) (int, error)
	ListWAL(ctx context.Context, from Peer) ([]string, error)
	ReadWAL(ctx context.Context, from Peer, name string, size uint32, to io.Writer) error
}

// State is the archiving configuration and statistics that Postgres reports.
type State struct {
	Mode        string // archive_mode
	Command     string // archive_command; empty with an archive_library
	Standby     bool
	Flush       cluster.Position // of a primary
	SegmentSize uint32
	Started     time.Time
	Archiver    int // PID of the archiver process; zero: none runs
	Stats       Stats
}

// Cluster is what this node knows about the cluster.
type Cluster struct {
	Serving bool   // this node is the primary and accepts connections
	Peers   []Peer // the other data nodes
	// First is the timeline on which the cluster was bootstrapped; zero: not known. Lower IDs were not skipped by this
	// cluster, and may belong to another server.
	First cluster.Timeline
}

// Peer is another member.
type Peer struct {
	Name     cluster.NodeName
	Serving  bool
	Archived *cluster.Archived // nil: not archiving, or unreachable
	Host     string            // empty: its WAL cannot be fetched now
	Port     int
	Position cluster.Position
}

// Report is the result of one pass.
type Report struct {
	Archived   *cluster.Archived // nil: archive_mode is off
	Incomplete string            // why the archive lacks WAL
	Busy       bool              // the next pass should come soon
}

// Reconciler reconciles one node's archive_status with what the archive needs. It is not safe for concurrent use.
type Reconciler struct {
	server   Server
	dir      walDir
	stateDir string
	log      *slog.Logger

	archived     cluster.Archived // the progress, as far as this node knows it
	stored       cluster.Archived // the same, as last saved in stateDir
	disabledPID  int              // PID of a postmaster with archive_mode=off
	term         *primaryTerm     // nil unless the running postmaster has served as the primary
	lastActivity time.Time        // when a pass last had work
	damage       damage
}

// New returns the reconciler for a data directory.
func New(server Server, dataDir, stateDir string, log *slog.Logger) *Reconciler {
	k := &Reconciler{server: server, dir: walDir(filepath.Join(dataDir, "pg_wal")), stateDir: stateDir, log: log,
		stored: LoadProgress(stateDir)}
	k.archived = k.stored
	return k
}

// busyPeriod is how long passes follow quickly after one that had work.
const busyPeriod = 3 * time.Second

// Reconcile runs one reconciliation pass. The report is valid even after an error.
func (k *Reconciler) Reconcile(ctx context.Context, c Cluster) (Report, error) {
	err := errors.Join(k.reconcile(ctx, c), k.saveProgress())
	if err != nil {
		err = fmt.Errorf("keep the wal archive complete: %w", err)
	}
	if k.disabledPID != 0 {
		return Report{}, err
	}
	archived := k.archived
	r := Report{Archived: &archived, Incomplete: k.damage.message(time.Now()), Busy: time.Since(k.lastActivity) < busyPeriod}
	if r.Incomplete == "" && k.term != nil {
		r.Incomplete = k.term.waitReason
	}
	return r, err
}

func (k *Reconciler) reconcile(ctx context.Context, c Cluster) error {
	pid := k.server.Pid()
	if pid == 0 || pid == k.disabledPID { // archive_mode changes only with a restart
		k.term = nil
		return nil
	}
	s, err := k.server.State(ctx)
	if err != nil {
		return err
	}
	k.disabledPID = 0
	if s.Mode == "off" {
		k.disabledPID, k.archived, k.term = pid, cluster.Archived{}, nil
		return nil
	}
	switch {
	case s.Standby:
		k.term = nil
		return k.reconcileStandby(s, c)
	case c.Serving:
		return k.reconcilePrimary(ctx, pid, s, c)
	}
	return nil
}

// reconcileStandby adopts the primary's archive progress. With archive_mode=always it also unblocks the local archiver.
func (k *Reconciler) reconcileStandby(s State, c Cluster) error {
	if i := slices.IndexFunc(c.Peers, func(p Peer) bool { return p.Serving }); i >= 0 {
		switch reported := c.Peers[i].Archived; {
		case reported == nil: // nothing would advance the slot
			k.archived = cluster.Archived{}
		case reported.Timeline != 0:
			k.archived = *reported
		}
	}
	if s.Mode != "always" {
		return nil
	}
	have, err := k.dir.list()
	if err != nil {
		return err
	}
	if l, err := k.readLineage(k.archived.Timeline, s); err == nil {
		if err := k.dropSuperseded(l, have); err != nil {
			return err
		}
	}
	return k.unblockArchiver(s, have)
}

func (k *Reconciler) readLineage(t cluster.Timeline, s State) (lineage, error) {
	h, err := wal.ReadHistory(string(k.dir), t)
	// As after pg_resetwal: Postgres assumes a timeline without ancestors.
	if errors.Is(err, fs.ErrNotExist) && !s.Standby {
		err = nil
	}
	return newLineage(t, h, s.SegmentSize), err
}

// dropSuperseded marks as archived the segments of earlier timelines that no restore reads. Their writer may have
// archived other content under the same names, on which the archiver could fail for ever.
func (k *Reconciler) dropSuperseded(l lineage, have fileStatuses) error {
	for name, s := range have {
		if s != statusDone && l.superseded(name) {
			if err := k.markArchived(name, have); err != nil {
				return err
			}
		}
	}
	return nil
}

// markArchived marks a file as .done.
func (k *Reconciler) markArchived(name string, have fileStatuses) error {
	if err := k.dir.markDone(name); err != nil {
		return err
	}
	have[name], k.lastActivity = statusDone, time.Now()
	return nil
}

// unblockArchiver gets a failing cp past the files that its directory already has, in whole or in part.
func (k *Reconciler) unblockArchiver(s State, have fileStatuses) error {
	// to.dir is set only if archive_command is recognized as a plain copy into a directory.
	to := destinationOf(s.Command)
	if to.dir == "" || !s.Stats.failing() {
		return nil
	}
	for _, name := range inArchiverOrder(have, func(_ string, s status) bool { return s == statusReady }) {
		f, err := k.compareWithArchive(name, to.dir)
		if err != nil {
			k.log.Debug("cannot inspect the archive", "err", err) // Postgres reports that its command fails
		}
		// A different segment must go on failing. The command's "test ! -f" exists for this case: another server may
		// use the directory.
		if f == notFound || (f == foundDifferent && isSegment(name)) {
			break
		}
		if f == foundDifferent {
			k.reportConflict(name, s)
		}
		if err := k.markArchived(name, have); err != nil {
			return err
		}
		k.server.Wake(s.Archiver)
	}
	return nil
}

// reportConflict records that the archive has different content under a name. For a stub that is expected: some node
// did use that timeline ID.
func (k *Reconciler) reportConflict(name string, s State) {
	if isSegment(name) || name == wal.HistoryName(s.Flush.Timeline) {
		k.reportDamage("the archive's " + name + " differs from the one that this cluster wrote: " +
			"let no other server archive there, and make a new base backup")
	}
}

func (k *Reconciler) reportDamage(what string) {
	k.log.Error("a restore from the archive of archive_command may be incomplete", "reason", what)
	k.damage = damage{what, time.Now()}
}

// damage is a defect of the archive that only a new base backup repairs. There is no way to tell when one was taken, so
// it is reported for a fixed time.
type damage struct {
	reason string
	at     time.Time
}

const damageReportPeriod = 24 * time.Hour

func (d damage) message(now time.Time) string {
	if now.Sub(d.at) > damageReportPeriod {
		return ""
	}
	return d.reason
}
