// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// Before a node starts Postgres, it has to know what its data directory holds. A rewind, a clone or the first initdb
// may have been killed halfway, and what they leave can look like a database, but must never be started. The plan
// tells: it is a journal beside the data, in which each step of a rewind or a clone is recorded before it runs
// (PROTOCOL 8.2).

// DiskKind classifies a data directory.
type DiskKind int

func (k DiskKind) String() string {
	return [...]string{"empty", "present", "interrupted", "foreign", "incomplete"}[k]
}

// The kinds of data directory.
const (
	Empty       DiskKind = iota
	Present              // a data directory that may be started
	Interrupted          // left by an interrupted init, rewind or clone; it must not be started
	Foreign              // files, but no data directory of this version of Postgres; see Disk.Why
	Incomplete           // a data directory that lacks the files of a tablespace
)

// Disk describes the data directory while Postgres is down.
type Disk struct {
	Kind    DiskKind
	Why     string       // for Foreign, Interrupted and Incomplete
	Plan    datadir.Plan // also while a clone waits for ConfirmStreaming
	Version int          // major version of the data
	Control wal.Control
	Standby bool             // standby.signal is there
	Outside bool             // a server that we did not start has run on the data last, and could write
	Highest cluster.Timeline // highest timeline seen in pg_wal and pg_control
}

// Disk inspects the data directory and changes nothing.
func (p *Postgres) Disk(_ context.Context) (Disk, error) {
	plan, err := p.dir.Plan()
	if err != nil {
		return Disk{}, err
	}
	d := Disk{Plan: plan}
	if plan.Garbage {
		d.Kind, d.Why = Interrupted, "a "+string(plan.Kind)+" did not finish"
		return d, nil
	}
	empty, err := p.dir.HasNoDatabase()
	if err != nil || empty {
		return d, err
	}
	unfinished, err := p.dir.InitUnfinished()
	if err != nil {
		return d, err
	}
	if unfinished {
		d.Kind, d.Why = Interrupted, "the first initialisation did not finish"
		return d, nil
	}
	text, err := os.ReadFile(p.dataFile("PG_VERSION"))
	if errors.Is(err, fs.ErrNotExist) {
		d.Kind, d.Why = Foreign, "there are files, but no PG_VERSION"
		return d, nil
	} else if err != nil {
		return d, fmt.Errorf("read data directory: %w", err)
	}
	d.Version, _ = strconv.Atoi(strings.TrimSpace(string(text)))
	if _, err := p.programsFor(d.Version); err != nil {
		d.Kind, d.Why = Foreign, err.Error()
		return d, nil //nolint:nilerr // reported in Why
	}
	if d.Control, err = wal.ReadControl(p.opt.DataDir); err != nil {
		if errors.Is(err, fs.ErrNotExist) { // left by a pg_basebackup that was interrupted
			d.Kind, d.Why = Foreign, "there is no global/pg_control"
			return d, nil
		}
		return d, err
	}
	d.Kind, d.Standby = Present, fsinfo.HasEntry(p.dataFile("standby.signal"))
	if d.Highest, err = p.dir.HighestTimeline(); err != nil {
		return d, err
	}
	if d.Outside, err = p.startedExternally(); err != nil {
		return d, err
	}
	// A server that ran as a standby has written nothing of its own. The marker says that two servers ran at once.
	// It is a file that a node leaves when it finds another postmaster on its data (foreign.go).
	d.Outside = (d.Outside && !d.Standby) || fsinfo.HasEntry(p.dataFile(foreignWriteMarker))
	d.Why, err = p.missingTablespace()
	if d.Why != "" {
		d.Kind = Incomplete
	}
	return d, err
}

// Recover resumes an interrupted rewind or clone; see datadir. Call it at startup, before anything else.
func (p *Postgres) Recover(_ context.Context) error {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	if err := p.dir.Recover(); err != nil {
		return err
	}
	// An interrupted upgrade leaves hard links to the old data, whose space could otherwise never be freed.
	// The result of an upgrade or a restore is recorded as the alternate data directory only once it is complete.
	// The alternate is a second data directory beside the one in use, to which the cluster can switch.
	o, err := p.dir.Alternate()
	isComplete := o.Path == p.upgradeDir() || o.Path == p.restoreDir() // the cluster may have switched to that data
	if err != nil || isComplete {
		return err
	}
	return errors.Join(p.dir.Destroy(p.upgradeDir()), p.dir.Destroy(p.upgradeSourceDir()), p.dir.Destroy(p.restoreDir()), p.removeDryRunDirs())
}
