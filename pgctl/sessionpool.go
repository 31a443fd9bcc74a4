// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/pgctl/replication/upstream"
)

// A node must be able to query its Postgres when that is hardest: with all connection slots taken, or on a machine so
// slow that logins time out. So it keeps three sessions open, one for each purpose, and avoids losing them. Goroutines
// share each one, and take turns for their statements. A session may be replaced while it is in use, as when its
// database is about to be dropped, so users are counted, and the last one closes it.

// poolSlot selects one of the pooled sessions. They are opened early and stay open, so that we can query Postgres when
// it accepts no more connections, and so that a fence or a promotion need not connect first. There are three, so that
// urgent queries, monitoring and password lookups never wait for each other.
type poolSlot int

func (slot poolSlot) name() string { return [...]string{"observer", "agent", "logins"}[slot] }

// settings override sessionSettings for this session.
func (slot poolSlot) settings() map[string]string {
	if slot == forUrgent {
		return nil
	}
	return map[string]string{"lock_timeout": "500"} // no lock may block these for long
}

const (
	forMonitoring poolSlot = iota
	forUrgent
	forPasswords // for gateway clients: a lookup may block on a lock, which must not hold up monitoring
	poolSize
)

// sessionPool holds the persistent sessions, and the counters and semaphores that all our sessions share.
type sessionPool struct {
	evictions      atomic.Uint64 // changes when we terminate sessions of our own: see wasEvicted
	lastRenewal    atomic.Int64  // Unix time of the last attempt of renewSessions
	templateLogin  chan struct{} // held while connecting to template1
	passwordLookup chan struct{} // held while a password is looked up for a gateway

	mu     sync.Mutex // also guards session.users
	pooled [poolSize]*session
}

// wasEvicted reports whether a statement failed because its session had to leave its database. before is the value of
// evictions before the statement.
func (sp *sessionPool) wasEvicted(err error, before uint64) bool {
	code := sqlState(err)
	return code == codeDropped || (code == codeTerminated && sp.evictions.Load() != before)
}

// acquire returns the pooled session, which may be nil. Only if it is usable must the caller release it.
func (sp *sessionPool) acquire(slot poolSlot) (s *session, usable bool) {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	s = sp.pooled[slot]
	if usable = s != nil && !s.ended.Load(); usable {
		s.users++
	}
	return s, usable
}

// adopt pools opened in place of lost, and acquires it. If another goroutine was faster, it acquires that one's session
// instead.
func (sp *sessionPool) adopt(slot poolSlot, lost, opened *session) *session {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	if s := sp.pooled[slot]; s == nil || s == lost {
		sp.pooled[slot] = opened
	}
	sp.pooled[slot].users++
	return sp.pooled[slot]
}

// release returns an acquired session. The last user of one that was replaced meanwhile closes it.
func (sp *sessionPool) release(slot poolSlot, s *session) {
	sp.mu.Lock()
	s.users--
	orphaned := s.users == 0 && sp.pooled[slot] != s
	sp.mu.Unlock()
	if orphaned {
		s.close()
	}
}

// compareAndSwap pools opened, which may be nil, if old is still pooled. It returns the session that the caller must
// close, if any.
func (sp *sessionPool) compareAndSwap(slot poolSlot, old, opened *session) (swapped bool, unused *session) {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	if sp.pooled[slot] != old {
		return false, opened
	}
	sp.pooled[slot] = opened
	if old != nil && old.users == 0 { // otherwise release closes it
		return true, old
	}
	return true, nil
}

// snapshot returns the pooled sessions without acquiring them.
func (sp *sessionPool) snapshot() [poolSize]*session {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	return sp.pooled
}

// takeAll empties the pool. The caller closes the sessions.
func (sp *sessionPool) takeAll() [poolSize]*session {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	all := sp.pooled
	sp.pooled = [poolSize]*session{}
	return all
}

// invalidate makes the next user of each session reconnect.
func (sp *sessionPool) invalidate() {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	for _, s := range sp.pooled {
		if s != nil {
			s.ended.Store(true)
		}
	}
}

func closeSessions(pooled [poolSize]*session) {
	for _, k := range pooled {
		if k != nil {
			k.close()
		}
	}
}

// acquireSession returns a pooled session, and reconnects if it was lost. The caller must release it.
func (p *Postgres) acquireSession(ctx context.Context, slot poolSlot) (*session, error) {
	s, usable := p.sessions.acquire(slot)
	if usable {
		return s, nil
	}
	opened, err := p.connect(ctx, slot.name(), slot.settings())
	if err != nil {
		return nil, err
	}
	pooled := p.sessions.adopt(slot, s, opened)
	if pooled != opened { // another goroutine was faster
		opened.close()
	} else if s != nil {
		s.close()
	}
	return pooled, nil
}

// poolLateLogin keeps a session whose login has outlasted its caller, if the pool still lacks it. On a starved machine
// every login may take that long.
func (p *Postgres) poolLateLogin(of *server, applicationName string, opened *session) bool {
	if s, _, stopRequested := p.supervisor.state(); s != of || stopRequested {
		return false
	}
	for slot, lost := range p.sessions.snapshot() {
		if applicationName != applicationPrefix+poolSlot(slot).name() || (lost != nil && !lost.ended.Load()) {
			continue
		}
		swapped, unused := p.sessions.compareAndSwap(poolSlot(slot), lost, opened)
		if swapped && unused != nil {
			unused.close()
		}
		return swapped
	}
	return false
}

// queryPatiently is query for a pooled session.
func (s *session) queryPatiently(ctx context.Context, sql string) ([][]row, error) {
	return s.outliveDeadline(ctx, func(ctx context.Context) ([][]row, error) { return s.rows(s.conn.Exec(ctx, sql).ReadAll()) })
}

// outliveDeadline runs statements that get the time of a login to finish unheard, once the caller's deadline has passed.
// Cancelling them would end the session, and on a slow server each new login would keep it slow.
func (s *session) outliveDeadline(ctx context.Context, run func(context.Context) ([][]row, error)) ([][]row, error) {
	if err := s.lock(ctx); err != nil {
		return nil, err
	}
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var out [][]row
	done := make(chan error, 1)
	go func() {
		defer cancel()
		var err error
		out, err = run(running)
		s.unlock()
		done <- err
	}()
	select {
	case err := <-done:
		return out, err
	case <-ctx.Done():
	}
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) || s.grace == nil {
		cancel()
		err := <-done
		return out, err
	}
	time.AfterFunc(s.grace(), cancel)
	return nil, fmt.Errorf("wait for postgres: %w", ctx.Err())
}

// queryPooled runs statements in a pooled session.
func (p *Postgres) queryPooled(ctx context.Context, slot poolSlot, sql string) ([][]row, error) {
	return p.inPooledSession(ctx, slot, func(s *session) ([][]row, error) { return s.queryPatiently(ctx, sql) })
}

// inPooledSession runs query in a pooled session, and again in a new one if that session was lost.
func (p *Postgres) inPooledSession(ctx context.Context, slot poolSlot, query func(*session) ([][]row, error)) ([][]row, error) {
	for {
		s, err := p.acquireSession(ctx, slot)
		if err != nil {
			return nil, err
		}
		before := p.sessions.evictions.Load()
		out, err := query(s)
		p.sessions.release(slot, s)
		if !errors.Is(err, errClosed) && sqlState(err) != codeConflict && !p.sessions.wasEvicted(err, before) {
			return out, err
		}
	}
}

// urgentQuerier lets the packages below pgctl run statements in the pooled session for urgent queries.
func (p *Postgres) urgentQuerier() upstream.QueryFunc {
	return func(ctx context.Context, sql string) ([][]string, error) {
		out, err := p.queryPooled(ctx, forUrgent, sql)
		return lastResult(out), err
	}
}

// renewSessions replaces pooled sessions that have lost their privileges, as when a pg_dumpall --clean script drops and
// recreates our role. They are discarded only once a new session is a superuser's: without any session, Postgres would
// seem unresponsive. It tries at most once a second.
func (p *Postgres) renewSessions(ctx context.Context) {
	if now := time.Now().Unix(); p.sessions.lastRenewal.Swap(now) == now {
		return
	}
	s, err := p.connect(ctx, "check", nil)
	if err == nil {
		defer s.close()
	} else if sqlState(err) == "" { // Postgres has not answered: the next Observe tries again
		return
	}
	if err != nil || s.conn.ParameterStatus("is_superuser") != "on" {
		p.opt.Log.Error("role pgquorum_local is missing or is not a superuser, so no node could take over: on the primary, run ALTER ROLE (or CREATE ROLE) pgquorum_local LOGIN SUPERUSER")
		return
	}
	p.sessions.invalidate()
}
