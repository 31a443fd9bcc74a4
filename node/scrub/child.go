// SPDX-License-Identifier: Apache-2.0

package scrub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/subprocess"
	"github.com/pgquorum/pgquorum/pgformat/pages"
)

// A scrub reads every page of the data directory, to find invalid ones before a query does. The reading is done by a
// child process, in legs of limited length: each child starts at the position where the last has stopped, and sends PID
// 1 lines of JSON with its position and the invalid pages. It paces its reads, so that they do not delay commits. This
// file has both ends.

// Command makes pgquorum run as the child.
const Command = "scrub"

const (
	legLength      = 30 * time.Second // the position is saved after each
	reportInterval = 250 * time.Millisecond
	minReadCost    = 32 << 10 // a small file costs the disk more than its size
	maxReadPages   = 512
	readsPerSecond = 16 // when throttled: a commit may wait for one of them
)

// position is how far a scrub has come.
type position struct {
	pages.Cursor
	Done  int64 `json:"done"`
	Total int64 `json:"total"` // zero: not measured yet
}

// leg is the part of a scrub that one child reads.
type leg struct {
	DataDir string
	From    position
	Rate    int64 // bytes per second; zero: unlimited
}

// report is a line from the child.
type report struct {
	At       position
	Invalid  cluster.Pages // since the last report
	Complete bool          // the whole scrub is
	Failure  string
}

var errLegOver = errors.New("the leg is over")

// Serve is the child.
func Serve() error {
	var l leg
	control, _, err := subprocess.OpenControl(&l)
	if err != nil {
		return err
	}
	defer control.Close()
	out := json.NewEncoder(control)
	_ = l.read(func(r report) error { return out.Encode(r) }) // an error means that PID 1 has stopped listening
	return nil
}

func (l leg) read(tell func(report) error) error {
	r := report{At: l.From}
	dir, err := pages.Open(l.DataDir)
	if err == nil && r.At.Total == 0 {
		r.At.Total, err = dir.Bytes()
	}
	if err == nil {
		err = l.scan(dir, &r, tell)
	}
	r.Complete = err == nil
	if err != nil && !errors.Is(err, errLegOver) {
		r.Failure = err.Error()
	}
	return tell(r)
}

func (l leg) scan(dir pages.Dir, r *report, tell func(report) error) error {
	perRead := maxReadPages
	if l.Rate != 0 {
		perRead = int(min(max(l.Rate/readsPerSecond/pages.Size, 1), maxReadPages))
	}
	var began, told, next time.Time
	found := 0
	return dir.Scan(l.From.Cursor, perRead, func(s pages.Step) (err error) {
		now := time.Now()
		r.At.Cursor, r.At.Done, r.Invalid = s.Next, r.At.Done+s.Bytes, append(r.Invalid, s.Invalid...)
		if began, found = cmp.Or(began, now), found+len(s.Invalid); now.Sub(began) >= legLength || found >= maxDamage {
			return errLegOver
		}
		if now.Sub(told) >= reportInterval {
			err = tell(*r)
			told, r.Invalid = now, nil
		}
		if l.Rate != 0 {
			if now.Sub(next) > reportInterval { // no burst makes up for a stall
				next = now
			}
			next = next.Add(time.Duration(max(s.Bytes, minReadCost) * int64(time.Second) / l.Rate))
			time.Sleep(time.Until(next))
		}
		return err
	})
}

// readInChild is read in a process of its own, whose load cannot delay the lease.
func (l leg) readInChild(ctx context.Context, children *proc.Children, tell func(report) error) error {
	ours, theirs, err := subprocess.ControlPair(l)
	if err != nil {
		return err
	}
	defer ours.Close()
	var child *proc.Child
	spec, err := subprocess.Spec([]string{Command}, nil, theirs)
	if err == nil {
		child, err = children.Start(spec)
	}
	theirs.Close()
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = ours.Close() })()
	for lines := json.NewDecoder(ours); err == nil; {
		var r report
		if err = lines.Decode(&r); err == nil {
			err = tell(r)
		}
	}
	if !errors.Is(err, io.EOF) {
		return errors.Join(err, child.Kill())
	}
	exit, err := child.Wait(ctx)
	if err == nil && !exit.OK() {
		err = fmt.Errorf("the scrub process has ended: %s", exit)
	}
	return err
}
