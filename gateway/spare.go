// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// After a promotion, all sessions would log in at once while their clients wait. A "spare" is a session's second
// connection, which logs in at a standby beforehand and stays idle:
//
//  1. The gateway asks the standby's node for its "stamp", a value that changes with roles, databases and pg_hba.conf.
//  2. It logs in, warms the backend's caches with a rehearsal of the session's state, and discards that state.
//  3. It "vouches" for the backend: it promises the node to send nothing there until that serves as the primary. The
//     promotion ends all other sessions.
//  4. When the node admits clients, the gateway asks for the stamp again. If that is the same, a login would still
//     succeed, and the session "adopts" its spare in place of one.
//
// Spares are opened for one switchover, or are "standing": kept all the time, for a failover.

// spareRoom is how many connections the spares of a switchover leave to other clients.
const spareRoom = 3

var (
	errNoRoom          = errors.New("the standby is short of connections or memory, or the gateway of open files")
	errLoginsChanged   = errors.New("roles, databases or pg_hba.conf have changed since")
	errConnectionLimit = errors.New("the role or the database has a connection limit, which readers may need")
)

// spare is a connection that the gateway has vouched for. Before the machine's Forward, it is sent nothing but its
// session's advisory locks.
type spare struct {
	pgsession.Spare
	set      *spareSet
	conn     serverConn
	stamp    string // of its server, from before its login
	standing bool   // otherwise it is for one switchover
	retired  bool   // it waits for its turn to be closed; guarded by Gateway.mu

	locks *pgsession.Locks // the advisory locks that it holds for its session; nil: none
}

// adopt stands in for a login at the primary. Only a round trip will show that the backend has survived.
func (s *spare) adopt(ctx context.Context, epoch cluster.Epoch) (*pgsession.Server, error) {
	if s.set.stampAsPrimary(ctx, epoch) != s.stamp {
		return nil, errLoginsChanged
	}
	return s.Server, nil
}

// spareSet is a gateway's logins at one run of a standby, ahead of its promotion (PROTOCOL 16.28). A session without a
// usable spare logs in afterwards.
type spareSet struct {
	g      *Gateway
	at     Target
	link   *link
	cancel context.CancelFunc
	wake   chan struct{} // signalled when a switchover to this standby is announced

	// admission caches the result of stampAsPrimary for one epoch, which is the term of one primary.
	admission struct {
		sync.Mutex
		epoch cluster.Epoch
		stamp string
	}

	// Guarded by Gateway.mu.
	idle           map[*clientSession]*spare
	stamp          string                    // that all of idle have; empty: unknown
	budget         int                       // for standing spares and this gateway's readers together, as last measured
	lacks          map[*clientSession]string // why sessions could get no standing spare in the last round, for the status
	nextRetirement time.Time                 // the earliest time at which another needless spare may be closed
}

// run opens the set's spares, for a switchover or to stand, until ctx is done.
func (s *spareSet) run(ctx context.Context) {
	upkeep := spareUpkeep{set: s, retries: map[*clientSession]spareRetry{}}
	var prepared *switchoverPlan
	for ctx.Err() == nil {
		s.g.mu.Lock()
		// A plan stands for an announced switchover to this standby, and is prepared once. Without one, each round of
		// upkeep opens and closes standing spares, if those are enabled.
		plan := s.g.spares.planAt(s.at.Node)
		s.g.mu.Unlock()
		if plan != nil && plan != prepared {
			prepared = plan
			plan.prepare(ctx, s)
		} else if plan == nil && s.g.opt.Spares {
			upkeep.round(ctx)
		}
		select {
		case <-ctx.Done():
		case <-s.wake:
		case <-time.After(s.g.spares.times.round):
		}
	}
}

// drop closes a session's spare, if it has one. The caller holds g.mu.
func (s *spareSet) drop(cs *clientSession) {
	if b := s.idle[cs]; b != nil {
		delete(s.idle, cs)
		go s.release(vouch{PID: b.PID}, map[*clientSession]*spare{cs: b})
	}
}

// retire closes a spare that is no longer needed, with the delay and at the pace with which spares are opened. A backend's
// exit costs about as much CPU as its login, so those of a whole pool would hold up the standby's acknowledgements. Until its
// turn, the spare gives way like any other. The caller holds g.mu.
func (s *spareSet) retire(cs *clientSession) {
	b := s.idle[cs]
	if b == nil || b.retired {
		return
	}
	if !b.standing || !s.g.m.stillServes(s.at) { // on a primary, a client may need its connection or drop its database
		s.drop(cs)
		return
	}
	wait := max(s.g.spares.times.settle, time.Until(s.nextRetirement))
	b.retired, s.nextRetirement = true, time.Now().Add(wait+sparePause)
	time.AfterFunc(wait, func() {
		s.g.mu.Lock()
		defer s.g.mu.Unlock()
		if s.idle[cs] == b && b.retired {
			s.drop(cs)
		}
	})
}

// dropAll closes every spare. The caller holds g.mu.
func (s *spareSet) dropAll() {
	go s.release(vouch{Reset: true}, s.idle)
	s.idle = map[*clientSession]*spare{}
}

// release withdraws the gateway's promise for spares, and closes them.
func (s *spareSet) release(withdrawal vouch, unused map[*clientSession]*spare) {
	_ = writeLine(s.link.conn, LinkRequest{Vouch: &withdrawal}) // the end of the link does the same
	for cs, b := range unused {
		if b.locks != nil {
			go cs.closeLockSpare(b)
		} else {
			_ = b.Close()
		}
	}
}

// noteStamp records what decides logins at the server now, and closes the spares if that has changed or is unknown.
func (s *spareSet) noteStamp(now LoginInfo) (changed bool) {
	s.g.mu.Lock()
	defer s.g.mu.Unlock()
	changed, s.stamp = now.Stamp != s.stamp, now.Stamp
	if changed && len(s.idle) > 0 {
		s.g.opt.Log.Info("discarding the spare logins", "peer", string(s.at.Node), "reason", cmp.Or(now.Error, errLoginsChanged.Error()))
		s.dropAll()
	}
	return changed
}

// stampAsPrimary returns a stamp from after the server's admission, which so covers the old primary's last commit.
func (s *spareSet) stampAsPrimary(ctx context.Context, epoch cluster.Epoch) string {
	a := &s.admission
	a.Lock()
	defer a.Unlock()
	if a.epoch != epoch {
		// The answer is for all sessions, even if this one gives up.
		now := s.g.lookupOn(context.WithoutCancel(ctx), s.link, LoginLookup{Stamp: true}, 2*lookupTimeout)
		a.epoch, a.stamp = epoch, now.Stamp
		if !s.noteStamp(now) && now.Stamp != "" {
			s.g.opt.Log.Info("sessions resume on their spare logins", "peer", string(s.at.Node))
		}
	}
	return a.stamp
}

// mayHaveSpare reports whether a spare could stand in for the session's next login. The caller holds cs.mu.
func (cs *clientSession) mayHaveSpare() bool {
	return cs.port == ToPrimary && !cs.stopped && cs.state.MayResume() && !cs.loadsLibraries
}

// open gives a session a spare, unless it has one or could not use it.
func (s *spareSet) open(ctx context.Context, cs *clientSession, standing bool) error {
	defer cs.recoverPanic()
	var rehearsal [][]byte
	cs.mu.Lock()
	wanted := cs.mayHaveSpare()
	if !cs.busy { // otherwise another goroutine uses the state
		rehearsal = cs.state.Rehearsal()
	}
	cs.mu.Unlock()
	s.g.mu.Lock()
	b := &spare{set: s, stamp: s.stamp, standing: standing}
	wanted = wanted && s.idle[cs] == nil && s.stamp != ""
	s.g.mu.Unlock()
	if !wanted || ctx.Err() != nil {
		return context.Cause(ctx)
	}
	c := &proxyConn{client: cs.raw}
	if err := b.login(ctx, cs.client, c, rehearsal); err != nil {
		c.closeServer()
		return err
	}
	s.g.mu.Lock()
	defer s.g.mu.Unlock()
	s.keep(cs, b)
	// Room is how many connections the standby has left. The gateway's own limit allows two sockets for each client.
	if b.Room < spareRoom || s.g.spares.openFiles() > 2*s.g.maxClients {
		s.drop(cs)
		return errNoRoom
	}
	if to, _ := s.g.m.primary(); to.Node == s.at.Node { // the session may have logged in there already
		s.drop(cs)
	}
	return nil
}

// keep adds a spare to the set, or closes it if it has been overtaken. The caller holds g.mu.
func (s *spareSet) keep(cs *clientSession, b *spare) {
	s.drop(cs)
	s.idle[cs] = b
	ended := s.g.spares.sets[s.at.Node] != s || s.g.sessions[string(cs.client.CancelKey)] != cs
	if ended || b.stamp != s.stamp {
		s.drop(cs)
	}
}

// login opens the spare's connection, and vouches for it.
func (s *spare) login(ctx context.Context, client *pgsession.Client, c *proxyConn, rehearsal [][]byte) (err error) {
	ctx, cancel := context.WithTimeout(ctx, reauthTimeout)
	defer cancel()
	if err := c.dial(ctx, Dial{To: s.set.at}); err != nil {
		return err
	}
	s.conn = c.server
	s.set.link.queues.noteRoundTrip(c.dialTook)
	defer closeAfter(c, reauthTimeout)()
	// Like any login, this one must pass pg_hba.conf for the client's own address, if that check is on.
	if err := s.set.g.hbaCheckOf(c).admit(ctx, client); err != nil {
		return err
	}
	if s.Spare, err = client.OpenSpare(ctx, streamOf(c.server), rehearsal); err != nil {
		return err
	}
	if s.standing && s.Limited {
		return errConnectionLimit
	}
	return writeLine(s.set.link.conn, LinkRequest{Vouch: &vouch{PID: s.PID, Port: s.Port}})
}
