// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// pg_hba.conf admits the replication role from the members' addresses, and a gateway, pgquorum's proxy for clients, may
// have such an address. A client must not get to log in as that role through it. But if TLS passes through the gateway,
// it cannot read which role the client names. So it asks the node before it passes on each response of Postgres, and
// the node reads the backends' process titles, which show role, address and port during authentication.
//
// A backend is named if it is logging in as the replication role, and unnamed if it has yet to show any role. Only one
// that had started by the connection's first question (Since) can be the client's. NeedsLogin tells the gateway to pass
// this response on, and to ask again before the next.

const screenPoll = 5 * time.Millisecond

// Screen decides whether a gateway may pass on what Postgres has sent on a connection whose login it cannot read
// (PROTOCOL 12.1.d).
func (c *GatewayClients) Screen(ctx context.Context, q clientauth.Screen) (a clientauth.Screening, err error) {
	if c == nil {
		return a, ErrNotRunning
	}
	if q.Since == 0 {
		if q.Since, err = procfs.Now(); err != nil {
			return a, fmt.Errorf("screen a login: %w", err)
		}
	}
	err = poll.Until(ctx, screenPoll, func() (bool, error) {
		named, unnamed, err := c.replicationLogins.pending(ctx, c.p)
		a = clientauth.Screening{Verdict: judgeScreen(q, named, unnamed), Since: q.Since}
		return err == nil && a.Verdict != "", err
	})
	if err != nil {
		return clientauth.Screening{}, fmt.Errorf("screen a login: %w", err)
	}
	return a, nil
}

// judgeScreen returns "" while a login of the replication role may be a standby's or, behind a NAT, the client's. Waiting
// tells them apart: only the standby gets its challenge, and can finish.
func judgeScreen(q clientauth.Screen, named, unnamed []procfs.Process) clientauth.Verdict {
	mayBeClient := func(p procfs.Process) bool { return p.Start <= q.Since }
	isClient := func(p procfs.Process) bool {
		return mayBeClient(p) && strings.Contains(p.Title, fmt.Sprintf("(%d)", q.Port))
	}
	switch {
	case slices.ContainsFunc(named, isClient):
		return clientauth.Rejected
	case slices.ContainsFunc(named, mayBeClient):
		return ""
	case slices.ContainsFunc(unnamed, mayBeClient):
		return clientauth.NeedsLogin
	}
	return clientauth.Admitted
}

// replicationLogins finds the unfinished logins of the replication role.
type replicationLogins struct {
	mu    sync.Mutex
	watch procfs.LoginWatch
}

// pending returns them, and the backends that have yet to name a role.
func (l *replicationLogins) pending(ctx context.Context, p *Postgres) (named, unnamed []procfs.Process, err error) {
	s := p.supervisor.current()
	if s == nil {
		return nil, nil, ErrNotRunning
	}
	l.mu.Lock()
	named, unnamed, err = l.watch.Pending(s.child.Pid(), p.opt.ReplUser, s.clusterName)
	l.mu.Unlock()
	if len(named) == 0 {
		return nil, unnamed, err
	}
	// Titles show the end of a login only with update_process_title.
	out, err := p.queryForGateway(ctx, "SELECT pid FROM pg_stat_get_activity(NULL) WHERE usesysid IS NOT NULL")
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(named, func(b procfs.Process) bool {
		loggedIn := slices.ContainsFunc(lastResult(out), func(r []string) bool { return int(parseUint(r[0])) == b.PID })
		if loggedIn {
			l.watch.Clear(b)
		}
		return loggedIn
	}), unnamed, err
}
