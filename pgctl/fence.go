// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/walmark"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgctl/replication/upstream"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// An election picks the node with the most WAL. That is safe only if no standby acknowledges another commit to the old
// primary after it has reported its position. To fence a standby is to ensure that:
//
//  1. The caller stores its promise, the durable note that this node will not follow the old primary again.
//  2. The upstream file, a libpq service file from which every WAL receiver takes its address, is parked: it names a
//     socket that never answers. Unlike a change of primary_conninfo, this works while replay is stuck.
//  3. The running WAL receivers are terminated. Only their exit counts, because one that is in an fsync still
//     acknowledges that flush.
//  4. The end of the WAL is read. It cannot move any more.

// Fenced is the result of a fence: how far this node's WAL reaches.
type Fenced struct {
	Position cluster.Position // valid when Known
	Known    bool             // false: a WAL receiver has not exited, or the WAL could not be read (PROTOCOL 5.2.f)
	Claim    bool             // Position is where the WAL ends, but the data is not consistent: see wal.ErrInconsistent
	Why      string           // when not Known
	Highest  cluster.Timeline // the highest timeline in any file; 0 when it could not be read
	Backlog  uint64           // bytes of WAL that are not replayed yet
	Extent   walmark.Extent   // if Postgres is down, and Known or Claim
}

const (
	// fenceLimit is how long a fence waits for the WAL receivers; then the node's position is unknown (PROTOCOL 5.2.b).
	fenceLimit = 500 * time.Millisecond
	// killAfter is when WAL receivers that do not exit are killed.
	killAfter = 5 * time.Second
)

// fencer owns the upstream file, which tells the WAL receiver where to connect, and times fences that do not complete.
type fencer struct {
	file      *upstream.File
	parking   *upstream.Parking
	killAfter time.Duration // tests change it

	mu           sync.Mutex
	waitingSince time.Time // since when fences wait for a WAL receiver to exit; zero: they do not
}

// recordAttempt notes the result of a fence that began at begin. It returns since when fences have been waiting, or
// zero.
func (f *fencer) recordAttempt(begin time.Time, result error) time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !errors.Is(result, upstream.ErrReceiverAlive) {
		f.waitingSince = time.Time{}
	} else if f.waitingSince.IsZero() {
		f.waitingSince = begin
	}
	return f.waitingSince
}

func (o *Options) parkingDir() string { return filepath.Join(o.RunDir, "parked") }

func (p *Postgres) openUpstream() error {
	dir := p.opt.parkingDir()
	var err error
	if p.fencer.parking, err = upstream.NewParking(dir); err != nil {
		return err
	}
	user := filepath.Join(proc.Getenv(p.opt.Env, "HOME"), ".pg_service.conf")
	if f := proc.Getenv(p.opt.Env, "PGSERVICEFILE"); f != "" {
		user = f
	}
	p.fencer.file, err = upstream.NewFile(upstream.FileOptions{
		Path: p.serviceFile(), UserFile: user, ParkingDir: dir, Parking: p.fencer.parking, User: p.opt.ReplUser, Insecure: !p.opt.ReplTLS,
	})
	if err != nil {
		return errors.Join(err, p.fencer.parking.Close())
	}
	return nil
}

// Park points the upstream file at the parking socket, so that new WAL receivers find no upstream. Only Fence
// terminates running ones.
func (p *Postgres) Park() error { return p.fencer.file.Park() }

// Parked reports whether the upstream file names the parking socket.
func (p *Postgres) Parked() bool { return p.fencer.file.Parked() }

// SetUpstream points a parked standby at the upstream at addr, with application_name app (PROTOCOL 1.8). The caller has
// compared both timeline histories (5.5.c) and made its promise durable.
func (p *Postgres) SetUpstream(addr string, port int, app string) error {
	o := upstream.Target{Addr: addr, Port: port, AppName: app, Password: string(p.creds().Replication), DirectTLS: pgmajors.DirectTLS.In(p.major())}
	o.Options = conf.OptionsOn(p.major(), conf.PeerOptions)            // the slot sync worker logs in to database postgres
	if _, set := p.config.UserSettings()["wal_sender_timeout"]; !set { // for standbys only: clones and logical consumers may be slow to answer
		o.Options += " -c wal_sender_timeout=5s"
	}
	defer p.ending.Open()() // the slot sync worker
	// Without slot synchronization there is no worker that would have to leave the old upstream.
	o.NoSlotSync = !p.config.SyncsSlots()
	return upstream.Set(p.fencer.file, p.Pid(), o)
}

// Fence parks a standby, terminates its WAL receivers, and reads how far its WAL reaches (PROTOCOL 5.2.b). The promise
// must already be durable. After an error the node is not fenced: it may still acknowledge commits.
func (p *Postgres) Fence(ctx context.Context) (Fenced, error) {
	begin := time.Now()
	limited, cancel := context.WithTimeout(ctx, fenceLimit+p.doubt()/2) // doubt is extra time for a starved machine
	defer cancel()
	defer p.ending.Open()() // tells the log filter that these terminations are ours
	receivers, err := upstream.Fence(limited, p.fencer.file, p.Pid())
	if err = p.killOverdueReceivers(begin, receivers, err); err != nil {
		return Fenced{Why: "a wal receiver has not exited"}, err
	}
	return p.Position(ctx), nil
}

// killOverdueReceivers kills WAL receivers for which fences have waited longer than killAfter. That crashes Postgres,
// and the position can then be read from its files.
func (p *Postgres) killOverdueReceivers(begin time.Time, receivers *procfs.Terminator, fenced error) error {
	since := p.fencer.recordAttempt(begin, fenced)
	waited := time.Since(since)
	if since.IsZero() || waited < p.fencer.killAfter+2*p.doubt() {
		return fenced
	}
	p.opt.Log.Warn("killing a wal receiver that does not exit, which crashes postgres", "reason", fenced.Error())
	return errors.Join(fenced, receivers.Kill(waited > 4*p.fencer.killAfter))
}

// Position is the end of the last complete WAL record on disk (PROTOCOL 1.5, 5.2.d). Call it only after a fence if the
// standby runs, and only after Gone if Postgres is down.
func (p *Postgres) Position(ctx context.Context) Fenced {
	out := Fenced{}
	out.Highest, _ = p.HighestTimeline()
	var end wal.EndResult
	var err error
	// Without a server that takes a session, the files are read. They are synced first, because the position must not
	// claim WAL that a power cut could still take away.
	if pid := p.Pid(); pid != 0 && !p.isUnopened() {
		end, out.Backlog, err = p.runningPosition(ctx, pid)
	} else if err = p.dir.SyncWAL(); err == nil {
		end, out.Extent, err = wal.ReadExtent(p.opt.DataDir)
		// The next start creates the directories of the tablespaces that this WAL is going to create.
		p.pending.set(end.Tablespaces)
	}
	if err != nil {
		out.Why = err.Error()
		if errors.Is(err, wal.ErrInconsistent) {
			out.Position, out.Claim = end.Position, true
		}
		return out
	}
	out.Position, out.Known = end.Position, true
	return out
}

func (p *Postgres) runningPosition(ctx context.Context, pid int) (end wal.EndResult, backlog uint64, err error) {
	end, replay, err := upstream.Position(ctx, p.opt.DataDir, pid, p.urgentQuerier())
	if err == nil && replay != 0 && end.LSN > replay {
		backlog = uint64(end.LSN - replay)
	}
	return end, backlog, err
}

// FlushedInFiles is a lower bound of the WAL that a running standby has flushed. It needs no session.
func (p *Postgres) FlushedInFiles() (cluster.Position, error) {
	end, _, err := wal.EndOfDirectory(p.opt.DataDir)
	if err != nil {
		return cluster.Position{}, fmt.Errorf("read the end of wal: %w", err)
	}
	return end.Position, p.dir.SyncWAL() // after it was read, because more is coming
}
