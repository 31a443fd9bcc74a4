// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/internal/pgsession"
	"github.com/pgquorum/pgquorum/internal/rawconn"
)

const (
	spareLogins = 3 // at once: the target replays and acknowledges commits meanwhile
	spareRoom   = 3 // connections that spares leave to other clients
)

var (
	errNoRoom        = errors.New("the target is close to max_connections, or the gateway to its limit on open files")
	errLoginsChanged = errors.New("roles, databases or pg_hba.conf have changed since")
)

// spareSet is the logins that a gateway makes at the target of one switchover, while the old primary still serves
// (PROTOCOL 16.28). A session without a usable spare logs in after the promotion.
type spareSet struct {
	g      *Gateway
	at     Target
	began  time.Time
	link   *link
	cancel context.CancelFunc
	verify func() error // whether logins would still go as they did; set before the first spare
	order  resumeOrder

	// Guarded by Gateway.mu.
	idle map[*clientSession]*spare
	left int // sessions that have not had their turn
}

// spare is a connection that the gateway has vouched for. Nothing is sent on it before the machine's Forward.
type spare struct {
	set    *spareSet
	conn   *net.TCPConn
	server *pgsession.Server
}

func (s *spare) close() {
	if s != nil {
		_ = s.server.Close()
	}
}

// adopt stands in for a login at the primary. Its round trip shows that the backend has survived.
func (s *spare) adopt(waitingSince time.Time) (*pgsession.Server, error) {
	if err := s.set.verify(); err != nil {
		return nil, err
	}
	defer s.set.order.await(waitingSince)()
	defer time.AfterFunc(reauthTimeout, func() { _ = s.conn.Close() }).Stop()
	return s.server, s.server.CheckCommits()
}

// reviewSpares closes spares that are of no more use, and opens those of a new switchover. The caller holds g.mu.
func (g *Gateway) reviewSpares() {
	at, announced := g.m.SpareServer()
	if s := g.spares; s != nil && (!g.m.KeepsSpares(s.at) || announced && at != s.at) {
		s.cancel()
		go s.release(s.idle)
		g.spares, s.idle = nil, nil
		g.reportStats()
	}
	if g.spares == nil && announced && g.links[at.Link] != nil {
		ctx, cancel := context.WithCancel(g.linkCtx)
		all := slices.DeleteFunc(slices.Collect(maps.Values(g.sessions)), func(cs *clientSession) bool { return cs.port != ToPrimary })
		g.spares = &spareSet{g: g, at: at, began: time.Now(), link: g.links[at.Link], cancel: cancel, idle: map[*clientSession]*spare{}, left: len(all)}
		g.reportStats()
		if len(all) > 0 {
			go g.spares.fill(ctx, all)
		}
	}
}

func (s *spareSet) release(unused map[*clientSession]*spare) {
	for _, b := range unused {
		b.close()
	}
	_ = writeLine(s.link.conn, LinkRequest{Vouch: &vouch{Reset: true}}) // the end of the link does the same
}

// take removes a session's spare from the set, which may be nil. The caller holds g.mu.
func (s *spareSet) take(cs *clientSession) *spare {
	if s == nil {
		return nil
	}
	defer delete(s.idle, cs)
	return s.idle[cs]
}

// readStamp records what decides logins at the target now, for verify.
func (s *spareSet) readStamp(ctx context.Context) error {
	before := s.g.lookupOn(ctx, s.link, LoginLookup{Stamp: true}, reauthTimeout)
	if before.Stamp == "" {
		return errors.New(before.Error)
	}
	s.verify = sync.OnceValue(func() error {
		now := s.g.lookupOn(ctx, s.link, LoginLookup{Stamp: true}, 2*lookupTimeout)
		if now.Stamp == before.Stamp {
			return nil
		}
		s.g.opt.Log.Info("discarding the logins from before the switchover", "reason", cmp.Or(now.Error, errLoginsChanged.Error()))
		s.g.mu.Lock()
		defer s.g.mu.Unlock()
		go s.release(s.idle)
		s.idle = nil
		return errLoginsChanged
	})
	return nil
}

// fill gives each session its turn, the most recently used ones first.
func (s *spareSet) fill(ctx context.Context, all []*clientSession) {
	logins, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	if err := s.readStamp(ctx); err != nil {
		stop(err)
	}
	var running sync.WaitGroup
	var failure atomic.Pointer[error]
	turns := make(chan struct{}, spareLogins)
	for _, cs := range byLastUse(all) {
		if turns <- struct{}{}; ctx.Err() != nil || s.g.withTable(s.tooLate) {
			break
		}
		running.Go(func() {
			defer func() { <-turns }()
			defer cs.recoverPanic()
			err := s.prepare(logins, cs)
			if err != nil {
				failure.CompareAndSwap(nil, &err)
			}
			if errors.Is(err, errNoRoom) {
				stop(err)
			}
			s.g.mu.Lock()
			defer s.g.mu.Unlock()
			s.left--
		})
	}
	running.Wait()
	s.g.mu.Lock()
	defer s.g.mu.Unlock()
	s.left = 0
	s.g.reportStats()
	log := s.g.opt.Log
	if err := failure.Load(); err != nil {
		log = log.With("reason", (*err).Error())
	}
	log.Info("logged in ahead of a switchover", "peer", string(s.at.Node), "sessions", len(s.idle), "of", len(all))
}

// tooLate reports whether the switchover has gone on, so that further logins would only delay it.
func (s *spareSet) tooLate(t *routingTable) bool {
	return t.primaryDraining() || t.latestEpoch[s.at.cluster] > s.at.epoch
}

func byLastUse(all []*clientSession) []*clientSession {
	used := map[*clientSession]time.Time{}
	for _, cs := range all {
		cs.mu.Lock()
		used[cs] = cs.routines.activeAt
		cs.mu.Unlock()
	}
	return slices.SortedFunc(slices.Values(all), func(a, b *clientSession) int { return used[b].Compare(used[a]) })
}

// prepare inspects a session, and opens its spare unless ctx is done.
func (s *spareSet) prepare(ctx context.Context, cs *clientSession) error {
	var rehearsal [][]byte
	cs.mu.Lock()
	cs.early = earlyInspection{before: s, due: true}
	cs.routines.refresh(s.began)
	cs.inspectEarly()
	moves := !cs.stopped && cs.state.MayResume() && !cs.client.LoadsLibraries()
	if !cs.busy { // otherwise another goroutine uses the state
		rehearsal = cs.state.Rehearsal()
	}
	cs.mu.Unlock()
	if !moves || ctx.Err() != nil {
		return context.Cause(ctx)
	}
	c := &proxyConn{client: cs.raw}
	b, err := s.login(ctx, cs.client, c, rehearsal)
	if err == nil {
		err = writeLine(s.link.conn, LinkRequest{Vouch: &vouch{PID: b.PID, Port: b.Port}})
	}
	s.g.mu.Lock()
	defer s.g.mu.Unlock()
	if err == nil && (b.Room < spareRoom || len(s.g.sessions)+len(s.g.conns)+len(s.idle) >= 2*s.g.maxClients) {
		err = errNoRoom
	}
	if to, _ := s.g.m.primary(); err != nil || s.idle == nil || to.Node == s.at.Node || s.g.sessions[string(cs.client.CancelKey)] != cs {
		c.closeServer()
		return err
	}
	s.idle[cs] = &spare{set: s, conn: c.server, server: b.Server}
	return nil
}

func (s *spareSet) login(ctx context.Context, client *pgsession.Client, c *proxyConn, rehearsal [][]byte) (pgsession.Spare, error) {
	ctx, cancel := context.WithTimeout(ctx, reauthTimeout)
	defer cancel()
	if err := c.dial(ctx, Dial{To: s.at}); err != nil {
		return pgsession.Spare{}, err
	}
	defer closeAfter(c, reauthTimeout)()
	if err := s.g.hbaCheckOf(c).admit(ctx, client); err != nil {
		return pgsession.Spare{}, err
	}
	return client.OpenSpare(ctx, rawconn.New(c.server), rehearsal)
}
