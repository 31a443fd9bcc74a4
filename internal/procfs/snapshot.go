// SPDX-License-Identifier: Apache-2.0

package procfs

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// During a failover, a node lists and signals the postmaster's children while clients wait, and there may be thousands.
// A snapshot makes repeated listings cheap. It also opens a pidfd for each child, through which a signal reaches that
// process or none, without another look at /proc. A "title" is the command line that ps shows, by which Postgres tells
// what a child is.

// maxPidfds bounds a snapshot's pidfds. Further children are signalled by PID, after checking it again.
const maxPidfds = 2048

// snapshot caches the processes already seen, so that children reads only new ones. Most of the scan can then happen
// before the critical moment, and before exiting processes take the CPU. It is for one short operation, as it assumes
// that no PID is reused meanwhile.
type snapshot struct {
	reader *Reader
	parent int
	known  map[int]snapshotEntry
	pidfds int

	// ignores, if set, picks sessions by PID and title that are of no interest. A large pool then costs one read each.
	ignores func(Process) bool
	titles  map[int]string
}

type snapshotEntry struct {
	Process
	child bool
	fd    int // pidfd; -1: none
}

// children returns the parent's children. It omits only ignored ones of those that live throughout the call, but may include
// one that has exited. Titles are as first seen, and may be partial: see Reader.TitleSettled.
func (s *snapshot) children() ([]Process, error) {
	if err := s.reader.list(); err != nil {
		return nil, err
	}
	var out []Process
	for _, pid := range s.reader.pids {
		m, ok := s.known[pid]
		if !ok && !s.isIgnored(pid) {
			var err error
			if m, err = s.read(pid); err != nil {
				return nil, err
			}
			if m.PID == 0 {
				continue
			}
			s.known[pid] = m
		}
		if m.child {
			out = append(out, m.Process)
		}
	}
	return out, nil
}

func (s *snapshot) isIgnored(pid int) bool {
	if s.ignores == nil {
		return false
	}
	title, seen := s.titles[pid]
	if !seen {
		title = s.reader.Title(pid)
		s.titles[pid] = title
	}
	return TitleComplete(title) && s.ignores(Process{PID: pid, Title: title})
}

// read reads one process; the zero one when it is gone.
func (s *snapshot) read(pid int) (snapshotEntry, error) {
	p, err := s.reader.stat(pid)
	m := snapshotEntry{Process: p, child: p.Parent == s.parent, fd: -1}
	if err != nil || !m.child {
		return m, err
	}
	if s.pidfds < maxPidfds {
		if fd, err := unix.PidfdOpen(pid, 0); err == nil {
			m.fd = fd
			s.pidfds++
		}
	}
	s.reader.readTitle(&m.Process)
	return m, nil
}

// signal signals children in one sweep. One that is gone is not an error. After close it takes a little longer.
func (s *snapshot) signal(list []Process, sig unix.Signal) error {
	var failed error
	for _, p := range list {
		m := s.known[p.PID]
		if m.Start != p.Start || m.fd < 0 {
			failed = errors.Join(failed, s.reader.Signal(p, sig))
			continue
		}
		if err := unix.PidfdSendSignal(m.fd, sig, nil, 0); err != nil && !errors.Is(err, unix.ESRCH) {
			failed = errors.Join(failed, fmt.Errorf("signal process %d: %w", p.PID, err))
		}
	}
	return failed
}

// close releases the pidfds.
func (s *snapshot) close() {
	for _, m := range s.known {
		if m.fd >= 0 {
			_ = unix.Close(m.fd)
		}
	}
	s.known = nil
}
