// SPDX-License-Identifier: Apache-2.0

package upstream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/procfs"
)

// Before a standby reports the end of its WAL in an election, it must be unable to acknowledge another commit to the
// old primary. That is its "fence" (PROTOCOL 5.2.b). The WAL receiver finds its upstream server in a libpq service
// file, so the steps are:
//
//  1. "Park" that file: make it name a local socket that never answers. Any later receiver gets nowhere.
//  2. Terminate the receivers that may have read the former file, and wait for their exit. A signal is not enough,
//     because a receiver that is inside an fsync still acknowledges that flush.

// ErrReceiverAlive means that an earlier WAL receiver, or a process that may be one, has not exited. It may still
// acknowledge commits, and the position is unknown.
var ErrReceiverAlive = errors.New("wal receiver has not exited")

// Fence parks the file and terminates every WAL receiver started before. On success this node can acknowledge nothing
// more to its old upstream, whatever state replay is in. If ctx ends first it returns ErrReceiverAlive, and the
// returned Terminator can keep waiting. postmaster is 0 if Postgres is not running; parking is then enough.
func Fence(ctx context.Context, file *File, postmaster int) (*procfs.Terminator, error) {
	receivers := procfs.NewTerminator(postmaster, connectsUpstream)
	if err := file.Park(); err != nil {
		return receivers, fmt.Errorf("fence: %w", err)
	}
	if postmaster == 0 {
		return receivers, nil
	}
	defer receivers.Close()
	// A receiver started from now on reads the parked file, so one listing finds all that must be terminated.
	if err := receivers.Add(); err != nil {
		return receivers, fmt.Errorf("fence: %w", err)
	}
	if err := receivers.WaitExited(ctx); err != nil {
		return receivers, fmt.Errorf("fence: %w: %w", ErrReceiverAlive, err)
	}
	return receivers, nil
}

// connectsUpstream reports whether a child with this title connects to the upstream.
func connectsUpstream(title string) bool {
	k := procfs.Classify(title)
	return k == procfs.KindReceiver || k == procfs.KindSlotSync
}

// Set points a parked node at an upstream. It renames the new file into place, closes the parked connections, and
// reloads Postgres, unless that is crowded. It also terminates the slot sync worker, which would stay
// connected to the old upstream. The caller has checked that this node's WAL is a prefix of the upstream's (5.5.c), and
// has durably promised never to follow an earlier primary again. postmaster is 0 if Postgres is not running.
func Set(file *File, postmaster int, o Target) error {
	if err := file.setTarget(o); err != nil {
		return err
	}
	if postmaster == 0 {
		return nil
	}
	if !o.NoSlotSync {
		if _, err := SignalSlotSync(postmaster, unix.SIGTERM); err != nil {
			return fmt.Errorf("set upstream: %w", err)
		}
	}
	if crowded(postmaster) {
		return nil
	}
	if err := unix.Kill(postmaster, unix.SIGHUP); err != nil {
		return fmt.Errorf("wake postgres for its upstream: %w", err)
	}
	return nil
}

// crowdedChildren is the number of processes from which a reload, which wakes each of them, costs more time than it saves.
// It saves at most one retry interval of the startup process, and the zero-filling of a segment (PROTOCOL 12.2.b).
const crowdedChildren = 80

// crowded reports whether the postmaster is known to have that many children.
func crowded(postmaster int) bool {
	pids, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", postmaster))
	return len(bytes.Fields(pids)) >= crowdedChildren
}

// SignalSlotSync sends a signal to the slot sync worker, and reports whether there is one.
func SignalSlotSync(postmaster int, sig unix.Signal) (found bool, err error) {
	workers, err := procfs.OfKind(postmaster, procfs.KindSlotSync)
	if err != nil {
		return false, fmt.Errorf("find the slot sync worker: %w", err)
	}
	r := procfs.NewReader()
	for _, w := range workers {
		if err := r.Signal(w, sig); err != nil {
			return true, fmt.Errorf("signal the slot sync worker: %w", err)
		}
	}
	return len(workers) > 0, nil
}
