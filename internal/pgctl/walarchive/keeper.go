// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Server is this node's Postgres, and its way to the others.
type Server interface {
	// Pid is that of the postmaster; zero: none runs.
	Pid() int
	State(ctx context.Context) (State, error)
	// SwitchWAL ends the current segment, even if nothing was written to it.
	SwitchWAL(ctx context.Context) error
	// Wake has the archiver look for files now, instead of within a minute.
	Wake(archiver int)
	// Shell runs a command as the archiver would, and returns its exit code.
	Shell(ctx context.Context, command string) (int, error)
	ListWAL(ctx context.Context, from Peer) ([]string, error)
	ReadWAL(ctx context.Context, from Peer, name string, size uint32, to io.Writer) error
}

// State is what Postgres says of its archiving.
type State struct {
	Mode        string // archive_mode
	Command     string // archive_command; empty with an archive_library
	Standby     bool
	Flush       cluster.Position // of a primary
	SegmentSize uint32
	Started     time.Time
	Archiver    int // its process id; zero: none runs
	Stats       Stats
}

// Cluster is what this node knows of the others.
type Cluster struct {
	Serving bool   // this node is the primary, and lets clients in
	Peers   []Peer // the other members with data
	// First is the timeline on which the cluster began; zero: not known. It has skipped no number before, and those may be another server's.
	First cluster.Timeline
}

// Peer is another member.
type Peer struct {
	Name     cluster.NodeName
	Serving  bool
	Archived *cluster.Archived // nil: it does not archive, is of an older version, or was not heard
	Host     string            // empty: it cannot be asked for WAL now
	Port     int
	Position cluster.Position
}

// Report is the result of a pass.
type Report struct {
	Archived *cluster.Archived // nil: archive_mode is off
	Trouble  string
	Busy     bool // the next pass should come soon
}

// Keeper looks after the archive on one node. It is for one goroutine.
type Keeper struct {
	server   Server
	dir      walDir
	stateDir string
	log      *slog.Logger

	archived cluster.Archived
	stored   cluster.Archived
	offIn    int // the postmaster that was found not to archive
	term     *term
	acted    time.Time
	damage   damage
}

// New returns the keeper of a data directory.
func New(server Server, dataDir, stateDir string, log *slog.Logger) *Keeper {
	k := &Keeper{server: server, dir: walDir(filepath.Join(dataDir, "pg_wal")), stateDir: stateDir, log: log, stored: Stored(stateDir)}
	k.archived = k.stored
	return k
}

const stateFile = "archived.json"

// Stored is what a node last knew of the archive. Zero, also if the file is damaged, means that all WAL it has is sent again.
func Stored(stateDir string) (a cluster.Archived) {
	text, err := os.ReadFile(filepath.Join(stateDir, stateFile))
	if err != nil || json.Unmarshal(text, &a) != nil {
		return cluster.Archived{}
	}
	return a
}

func (k *Keeper) store() error {
	if k.archived == k.stored {
		return nil
	}
	path := filepath.Join(k.stateDir, stateFile)
	text, err := json.Marshal(k.archived)
	if k.archived == (cluster.Archived{}) {
		err = durable.Remove(path)
	} else if err == nil {
		err = durable.WriteFile(path, text)
	}
	if err == nil {
		k.stored = k.archived
	}
	return err
}

// busyFor is how long passes come quickly after one that had work.
const busyFor = 3 * time.Second

// Pass does what is due. The report is valid after an error too.
func (k *Keeper) Pass(ctx context.Context, c Cluster) (Report, error) {
	err := errors.Join(k.pass(ctx, c), k.store())
	if err != nil {
		err = fmt.Errorf("keep the wal archive complete: %w", err)
	}
	if k.offIn != 0 {
		return Report{}, err
	}
	archived := k.archived
	r := Report{Archived: &archived, Trouble: k.damage.text(time.Now()), Busy: time.Since(k.acted) < busyFor}
	if r.Trouble == "" && k.term != nil {
		r.Trouble = k.term.waits
	}
	return r, err
}

func (k *Keeper) pass(ctx context.Context, c Cluster) error {
	pid := k.server.Pid()
	if pid == 0 || pid == k.offIn { // only a start changes archive_mode
		k.term = nil
		return nil
	}
	s, err := k.server.State(ctx)
	if err != nil {
		return err
	}
	if k.offIn = 0; s.Mode == "off" {
		k.offIn, k.archived, k.term = pid, cluster.Archived{}, nil
		return nil
	}
	switch {
	case s.Standby:
		k.term = nil
		return k.standby(s, c)
	case c.Serving:
		return k.primary(ctx, pid, s, c)
	}
	return nil
}

// standby takes over what the primary knows. With archive_mode=always it also keeps its own archiver going.
func (k *Keeper) standby(s State, c Cluster) error {
	if i := slices.IndexFunc(c.Peers, func(p Peer) bool { return p.Serving }); i >= 0 {
		switch told := c.Peers[i].Archived; {
		case told == nil: // nobody would move the slot
			k.archived = cluster.Archived{}
		case told.Timeline != 0:
			k.archived = *told
		}
	}
	if s.Mode != "always" {
		return nil
	}
	have, err := k.dir.list()
	if err != nil {
		return err
	}
	if l, err := k.lineage(k.archived.Timeline, s); err == nil {
		if err := k.dropSuperseded(l, have); err != nil {
			return err
		}
	}
	return k.unblock(s, have)
}

func (k *Keeper) lineage(t cluster.Timeline, s State) (lineage, error) {
	h, err := wal.ReadHistory(string(k.dir), t)
	if errors.Is(err, fs.ErrNotExist) && !s.Standby { // as after pg_resetwal: Postgres takes it for a timeline without ancestors
		err = nil
	}
	return newLineage(t, h, s.SegmentSize), err
}

func (k *Keeper) dropSuperseded(l lineage, have files) error {
	for name, s := range have {
		if s != done && l.superseded(name) {
			if err := k.settle(name, have); err != nil {
				return err
			}
		}
	}
	return nil
}

// settle ends the archiving of a file.
func (k *Keeper) settle(name string, have files) error {
	if err := k.dir.markDone(name); err != nil {
		return err
	}
	have[name], k.acted = done, time.Now()
	return nil
}

// unblock gets a failing cp past the files that its directory has already, in whole or in part.
func (k *Keeper) unblock(s State, have files) error {
	to := destinationOf(s.Command)
	if to.dir == "" || !s.Stats.failing() {
		return nil
	}
	for _, name := range inOrder(have, func(_ string, s status) bool { return s == ready }) {
		f, err := k.compare(name, to.dir)
		if err != nil {
			k.log.Debug("the archive cannot be looked into", "err", err) // Postgres reports that its command fails
		}
		if f == nothing || f == different && isSegment(name) { // the guard is there for this: another server may use the directory
			break
		}
		if f == different {
			k.conflict(name, s)
		}
		if err := k.settle(name, have); err != nil {
			return err
		}
		k.server.Wake(s.Archiver)
	}
	return nil
}

func (k *Keeper) compare(name, dir string) (found, error) {
	f, err := reconcile(k.dir.path(name), dir)
	if f == completed {
		k.log.Warn("the archive had only a part of a file: it is completed", "file", name, "path", dir)
	}
	return f, err
}

// conflict notes that the archive keeps other content under a name. For a stub that is expected: some node did use its number.
func (k *Keeper) conflict(name string, s State) {
	if isSegment(name) || name == wal.HistoryName(s.Flush.Timeline) {
		k.damaged("the archive has another " + name + " than this cluster wrote: let no other server archive there, and make a new base backup")
	}
}

func (k *Keeper) damaged(what string) {
	k.log.Error("a restore from the archive of archive_command may be incomplete", "reason", what)
	k.damage = damage{what, time.Now()}
}

// damage is what only a new base backup repairs. Nothing tells when one was made, so it is shown for a while.
type damage struct {
	what string
	at   time.Time
}

const damageShown = 24 * time.Hour

func (d damage) text(now time.Time) string {
	if now.Sub(d.at) > damageShown {
		return ""
	}
	return d.what
}

// inOrder lists files as the archiver takes them: history files first, then the oldest.
func inOrder(have files, wanted func(string, status) bool) []string {
	var histories, others []string
	for name, s := range have {
		switch {
		case !wanted(name, s):
		case isHistory(name):
			histories = append(histories, name)
		default:
			others = append(others, name)
		}
	}
	slices.Sort(histories)
	slices.Sort(others)
	return append(histories, others...)
}
