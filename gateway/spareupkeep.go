// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// A failover is not announced. So with PGQUORUM_GATEWAY_SPARES=on, sessions that are in use have "standing spares":
// idle second logins at the standbys that are likeliest to be promoted. These must cost the standby little, so they are
// opened slowly, and only while the cluster is at rest. In each round the standby's node is asked for two things:
//
//   - its "stamp", which changes with roles, databases and pg_hba.conf. A change voids all spares there.
//   - its "room": how many more connections fit. With those that the gateway has there already, that is its "budget".

const (
	spareIdleLimit  = 5 * time.Minute       // a session that is unused for so long needs no standing spare
	sparePause      = 25 * time.Millisecond // between two logins at a standby, and two logouts
	spareSlack      = 2                     // of a budget stays unused, so that a passing connection closes no spare
	maxFailedChecks = 3                     // in a row; a reload of pg_hba.conf can fail one
	maxSpareRetry   = time.Hour
	spareLogPause   = 10 * time.Minute
)

// spareTimes are the times that tests shorten.
type spareTimes struct {
	round  time.Duration // between two rounds of upkeep
	settle time.Duration // the age of a session, and of its primary, before it gets standing spares; they also outlast it so long
	retry  time.Duration // after a session's first failed login
}

var defaultSpareTimes = spareTimes{round: time.Second, settle: 5 * time.Second, retry: 10 * time.Second}

// deserveSpare reports whether a session of this age, and unused for so long, is worth standing spares. Its age counts from its
// first statement, because a pool that warms up needs the CPU itself.
func (t spareTimes) deserveSpare(age, unused time.Duration) bool {
	return age >= t.settle && unused < spareIdleLimit
}

// deservesSpare reports whether the session should have standing spares now. The caller holds cs.mu.
func (cs *clientSession) deservesSpare() bool {
	return cs.g.spares.times.deserveSpare(time.Since(cs.routines.usedSince), time.Since(cs.routines.activeAt)) && cs.mayHaveSpare()
}

// spareRetry keeps a session whose login fails, as with an old password, from filling the standby's log.
type spareRetry struct {
	at    time.Time
	delay time.Duration
	why   string // it has failed, for the status
}

func (r spareRetry) next(now time.Time, first time.Duration, err error) spareRetry {
	delay, why := min(max(first, 4*r.delay), maxSpareRetry), view.NoSparesLogin
	switch {
	case errors.Is(err, errConnectionLimit):
		why = view.NoSparesLimit
	case errors.Is(err, errNoRoom):
		why = view.NoSparesFull
	}
	return spareRetry{now.Add(delay), delay, why}
}

// spareUpkeep keeps the standing spares of one set (PROTOCOL 16.33). Only the set's goroutine uses it.
type spareUpkeep struct {
	set          *spareSet
	retries      map[*clientSession]spareRetry
	failedChecks int
	obstacle     string // why the last check allows no further spare, for the status; empty: it does
	loggedAt     time.Time
}

// round closes the spares that are dead, void, needless or in the way, and opens the missing ones.
func (u *spareUpkeep) round(ctx context.Context) {
	s := u.set
	missing, held := u.sortOut(s.g.byLastUse((*clientSession).deservesSpare))
	defer u.publish(missing)
	if held == 0 && (len(missing) == 0 || !u.mayLogIn()) {
		return
	}
	room := u.check(ctx)
	for _, cs := range missing {
		switch {
		case time.Now().Before(u.retries[cs].at):
			continue
		case ctx.Err() != nil || u.failedChecks > 0 || !u.mayLogIn():
			return
		case room <= spareSlack:
			u.report(errNoRoom)
			return
		}
		if err := s.open(ctx, cs, true); err != nil && u.mayLogIn() {
			u.retries[cs] = u.retries[cs].next(time.Now(), s.g.spares.times.retry, err)
			u.report(err)
		}
		room = u.check(ctx) // at once, or a role's setting could come and go around the login
		time.Sleep(sparePause)
	}
}

// publish tells the statistics why sessions are without a spare.
func (u *spareUpkeep) publish(missing []*clientSession) {
	lacks := map[*clientSession]string{}
	for _, cs := range missing {
		lacks[cs] = cmp.Or(u.retries[cs].why, u.obstacle)
	}
	u.set.g.mu.Lock()
	defer u.set.g.mu.Unlock()
	u.set.lacks = lacks
}

// sortOut closes all spares but the living, standing ones of these sessions. It returns the sessions without one.
func (u *spareUpkeep) sortOut(deserving []*clientSession) (missing []*clientSession, held int) {
	s := u.set
	s.g.mu.Lock()
	unwanted, standing := maps.Clone(s.idle), maps.Clone(s.idle)
	maps.DeleteFunc(standing, func(_ *clientSession, b *spare) bool { return !b.standing })
	s.g.mu.Unlock()
	retries := map[*clientSession]spareRetry{}
	for _, cs := range deserving {
		if b := standing[cs]; b != nil && !peerClosed(b.conn) {
			delete(unwanted, cs)
		} else {
			missing, retries[cs] = append(missing, cs), u.retries[cs]
		}
	}
	u.retries = retries
	s.g.mu.Lock()
	defer s.g.mu.Unlock()
	for _, cs := range missing {
		s.drop(cs) // a dead one, or that of a past switchover
	}
	for cs := range unwanted {
		// Unlike drop, this closes a standing spare only after a delay, and at the pace of the logins.
		s.retire(cs)
	}
	return missing, len(s.idle)
}

// mayLogIn reports whether the cluster is at rest, so that a login takes no CPU from waiting clients.
func (u *spareUpkeep) mayLogIn() bool {
	g, at := u.set.g, u.set.at
	g.mu.Lock()
	defer g.mu.Unlock()
	settled := g.m.nextPrimary() == "" && time.Since(g.primarySince) >= g.spares.times.settle
	return settled && slices.ContainsFunc(g.m.SpareServers(), func(to Target) bool { return to.Link == at.Link })
}

// check asks the node for its stamp and its room, acts on both, and returns how many more spares fit.
func (u *spareUpkeep) check(ctx context.Context) (room int) {
	s, g := u.set, u.set.g
	g.mu.Lock()
	// Readers, the clients of the read port, share the budget with the spares, and giveWay closes spares in their
	// favour.
	_, readers := g.m.readersAt(s.at.Node)
	counted := len(s.idle) + readers // by the node too
	g.mu.Unlock()
	now := g.lookupOn(ctx, s.link, LoginLookup{Stamp: true, Room: true}, reauthTimeout)
	if now.Stamp == "" {
		u.checkFailed(now)
		return 0
	}
	u.failedChecks = 0
	if s.noteStamp(now) {
		clear(u.retries) // a login that has failed may succeed after the change
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	// Spares also leave a quarter of the gateway's own sockets, of which each client takes two.
	room = min(now.Room, 2*g.maxClients*3/4-g.spares.openFiles())
	s.budget = counted + room
	switch {
	case room > spareSlack:
		u.obstacle = ""
	case room == now.Room:
		u.obstacle = view.NoSparesFull
	default:
		u.obstacle = view.NoSparesOpenFiles
	}
	g.spares.giveWay(s.at.Node)
	return room
}

func (u *spareUpkeep) checkFailed(answer LoginInfo) {
	if !u.mayLogIn() { // the winner of an election has no stamp while it blocks logins for its promotion
		return
	}
	u.failedChecks++
	if u.failedChecks >= maxFailedChecks {
		u.obstacle = view.NoSparesCheck
		if answer.CodeAtLogin {
			u.obstacle = view.NoSparesCodeAtLogin
		}
		u.set.noteStamp(answer)
		u.report(errors.New(answer.Error))
	}
}

func (u *spareUpkeep) report(err error) {
	if time.Since(u.loggedAt) >= spareLogPause {
		u.loggedAt = time.Now()
		u.set.g.opt.Log.Info("some sessions have no spare login", "peer", string(u.set.at.Node), "reason", err.Error())
	}
}
