// SPDX-License-Identifier: Apache-2.0

package procfs

import (
	"strings"
	"time"
)

// The replication role must not log in through a gateway, whose address pg_hba.conf may not tell from a member's. A
// gateway that relays an encrypted connection cannot see the role, so it asks the node before it passes on the server's
// answer. The node looks at the process titles of the backends (PROTOCOL 12.1.d).

// pidReuse is less than the kernel needs to give a PID out again.
const pidReuse = time.Second

// LoginWatch finds the children of a postmaster that may be logging in as one role. Postgres puts the role into the title
// before it asks for a password. The watch remembers all other processes, so that a burst of logins reads each only once.
type LoginWatch struct {
	reader *Reader
	seen   map[int]*watched
	listed time.Time // when the last listing of /proc began
}

type watched struct {
	Process
	cleared bool // its title is final and does not name the role, or it has logged in
}

// Pending returns the children that name the role and were not cleared, and those that may yet name it.
func (w *LoginWatch) Pending(postmaster int, role, clusterName string) (named, unnamed []Process, err error) {
	if err := w.refresh(); err != nil {
		return nil, nil, err
	}
	if pm, ok := w.reader.Stat(postmaster); !ok || pm.Dead() {
		return nil, nil, ErrNoPostmaster
	}
	for _, p := range w.seen {
		if p.cleared || p.Parent != postmaster {
			continue
		}
		switch settled := w.reader.TitleSettled(&p.Process); {
		case namesRole(p.Title, role, clusterName):
			named = append(named, p.Process)
		case settled:
			p.cleared = true
		default:
			unnamed = append(unnamed, p.Process)
		}
	}
	return named, unnamed, nil
}

// Clear records that a process has logged in.
func (w *LoginWatch) Clear(p Process) {
	if known := w.seen[p.PID]; known != nil && known.Start == p.Start {
		known.cleared = true
	}
}

func (w *LoginWatch) refresh() error {
	if w.reader == nil {
		w.reader = NewReader()
	}
	began := time.Now()
	if err := w.reader.list(); err != nil {
		return err
	}
	// After a pause, a known PID may belong to another process. Their start times tell them apart.
	stale := time.Since(w.listed) > pidReuse
	seen := make(map[int]*watched, len(w.reader.pids))
	for _, pid := range w.reader.pids {
		known := w.seen[pid]
		if known == nil || stale {
			p, err := w.reader.stat(pid)
			if err != nil {
				return err
			}
			if known == nil || known.Start != p.Start {
				known = &watched{Process: p}
			}
		}
		seen[pid] = known
	}
	w.seen, w.listed = seen, began
	return nil
}

// namesRole reports whether a title is that of a session or a WAL sender of the role.
func namesRole(title, role, clusterName string) bool {
	s, ok := cutCluster(title, clusterName)
	return ok && hasHost(s) && (strings.HasPrefix(s, role+" ") || strings.HasPrefix(s, "walsender "+role+" "))
}
