// SPDX-License-Identifier: Apache-2.0

package lease

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

const (
	step      = 20 * time.Millisecond
	heartbeat = 500 * time.Millisecond
	hiccup    = 400 * time.Millisecond // a pause that excuses nothing
	worldAge  = 2 * time.Minute
)

// process has a clock of its own, which also runs while the process is paused.
type process struct {
	rate        float64
	offset      time.Duration
	pausedUntil time.Duration
	thawedAt    time.Duration // the end of its last pause that was no hiccup
	beatAt      time.Duration
}

func (p *process) clock(now time.Duration) time.Duration {
	return p.offset + time.Duration(float64(now)*p.rate)
}

func (p *process) beats(now time.Duration) bool {
	if now < p.beatAt {
		return false
	}
	p.beatAt = now + heartbeat
	return true
}

func (p *process) pause(now, length time.Duration) {
	continues := now <= p.pausedUntil+heartbeat // so hiccups add up
	p.pausedUntil = max(p.pausedUntil, now+length)
	if length > hiccup || continues {
		p.thawedAt = p.pausedUntil
	}
}

// wire is one direction of a link. Like TCP, it delays messages during a cut, and keeps their order.
type wire struct {
	queue    []message
	cutUntil time.Duration
}

type message struct {
	due     time.Duration
	deliver func()
}

func (w *wire) drain(now time.Duration) {
	for now >= w.cutUntil && len(w.queue) > 0 && w.queue[0].due <= now {
		m := w.queue[0]
		w.queue = w.queue[1:]
		m.deliver()
	}
}

type simGateway struct {
	process
	id       HolderID
	holder   *Holder
	up, down wire
	sessions []*session // its client's connection is open
	diedAt   time.Duration
}

type session struct {
	gateway *simGateway
	pid     uint32
	holder  *Holder
	hasLock bool // so its client believes
	claimed bool // the node has its claim
	ended   bool // by the node
}

type world struct {
	t        *testing.T
	seed     uint64
	rng      *rand.Rand
	now      time.Duration
	maxDelay time.Duration

	node        process
	grantor     *Grantor
	term        time.Duration
	servesFrom  time.Duration
	revoked     map[ID]bool
	gateways    []*simGateway
	backends    map[uint32]*session
	lastPID     uint32
	lastHolder  HolderID
	ended       int // backends
	dismissed   int // clients
	recoveries  int // of lapsed leases
	lateAnswers int // that were held back from an ended backend
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 0)), term: Term(2 * time.Second), maxDelay: 2 * step, revoked: map[ID]bool{}}
	w.restartNode()
	w.gateways = []*simGateway{w.newGateway(), w.newGateway()} // both have the same name, as during a deployment
	return w
}

func (w *world) upTo(d time.Duration) time.Duration { return time.Duration(w.rng.Int64N(int64(d))) }

func (w *world) newProcess() process {
	return process{rate: 0.99 + 0.02*w.rng.Float64(), offset: w.upTo(time.Hour), beatAt: w.now + w.upTo(heartbeat), thawedAt: -time.Hour}
}

func (w *world) newGateway() *simGateway {
	w.lastHolder++
	return &simGateway{process: w.newProcess(), id: w.lastHolder}
}

func (w *world) restartNode() {
	w.node, w.grantor, w.backends = w.newProcess(), NewGrantor(w.rng.Uint64()), map[uint32]*session{}
	for _, g := range w.gateways {
		g.up.queue, g.down.queue = nil, nil
	}
}

func (w *world) send(on *wire, deliver func()) {
	on.queue = append(on.queue, message{w.now + w.upTo(w.maxDelay), deliver})
}

func (w *world) fail(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("seed %d at %v: "+format, append([]any{w.seed, w.now}, args...)...)
}

// run lets time pass, and calls fault about every four seconds.
func (w *world) run(length time.Duration, fault func()) {
	for end := w.now + length; w.now < end; w.now += step {
		if fault != nil && w.rng.IntN(200) == 0 {
			fault()
		}
		if w.now >= w.node.pausedUntil {
			w.stepNode()
		}
		for _, g := range w.gateways {
			if g.diedAt == 0 && w.now >= g.pausedUntil {
				w.stepGateway(g)
			}
		}
	}
}

// stepNode ticks before it reads, which is the worse order after a pause.
func (w *world) stepNode() {
	if w.node.beats(w.now) {
		var before []ID
		for _, l := range w.grantor.leases {
			before = append(before, l.id)
		}
		revoked := w.grantor.Tick(w.node.clock(w.now), w.now >= w.servesFrom)
		for _, l := range w.grantor.leases {
			before = slices.DeleteFunc(before, func(id ID) bool { return id == l.id })
		}
		for _, id := range before {
			w.revoked[id] = true
		}
		for _, r := range revoked {
			for _, c := range r.Claims {
				w.backends[c.PID].ended = true
				w.ended++
			}
		}
	}
	for _, g := range w.gateways {
		g.up.drain(w.now)
	}
}

// stepGateway forwards before it ticks or reads, likewise.
func (w *world) stepGateway(g *simGateway) {
	now := g.clock(w.now)
	for _, s := range g.sessions {
		w.forward(s, now)
	}
	if g.beats(w.now) {
		if g.holder != nil && g.holder.Tick(now) {
			w.disconnect(g, func(s *session) bool { return s.hasLock })
		}
		request := Request{Holder: g.id, Sent: now}
		w.send(&g.up, func() {
			grant := w.grantor.Grant(request, "db", w.term, w.node.clock(w.now))
			w.send(&g.down, func() { w.takeGrant(g, grant) })
		})
	}
	g.down.drain(w.now)
	if g.holder != nil && now < g.holder.Until() && len(g.sessions) < 4 {
		w.login(g)
	}
}

// forward has the invariants.
func (w *world) forward(s *session, now time.Duration) {
	mayBeEnded := w.revoked[s.holder.ID()]
	if s.ended && !mayBeEnded {
		w.fail("a backend of a gateway that has its lease was ended")
	}
	switch passes := now < s.holder.Until(); {
	case passes && mayBeEnded:
		w.fail("a client gets an answer under a revoked lease")
	case s.ended:
		w.lateAnswers++
	}
	couldNotBeTold := w.now <= s.gateway.thawedAt+thawGrace+maxTickGap
	if s.hasLock && mayBeEnded && !couldNotBeTold {
		w.fail("a client believes in a lock under a revoked lease")
	}
}

func (w *world) takeGrant(g *simGateway, grant Grant) {
	now := g.clock(w.now)
	if g.holder != nil {
		hadLapsed := now >= g.holder.Until()
		if g.holder.Renew(grant) {
			if hadLapsed && now < g.holder.Until() {
				w.recoveries++
			}
			return
		}
	}
	w.disconnect(g, func(*session) bool { return true })
	g.holder = NewHolder(grant, now)
}

func (w *world) login(g *simGateway) {
	w.lastPID++
	s := &session{gateway: g, pid: w.lastPID, holder: g.holder, hasLock: w.rng.IntN(2) == 0}
	g.sessions, w.backends[s.pid] = append(g.sessions, s), s
	w.send(&g.up, func() {
		w.grantor.Claim(g.id, s.holder.ID(), Conn(s.pid), clientauth.Claim{PID: s.pid})
		s.claimed = w.grantor.claimsOf(g.id, s.holder.ID()) != nil
	})
}

func (w *world) disconnect(g *simGateway, which func(*session) bool) {
	g.sessions = slices.DeleteFunc(g.sessions, func(s *session) bool {
		if which(s) {
			w.dismissed++
			w.send(&g.up, func() { w.grantor.Release(g.id, s.holder.ID(), Conn(s.pid)) })
		}
		return which(s)
	})
}

func (w *world) anyFault() {
	g, length := w.gateways[len(w.gateways)-1-w.rng.IntN(2)], w.upTo(12*time.Second)
	switch w.rng.IntN(13) {
	case 0:
		g.up.cutUntil = w.now + length
	case 1:
		g.down.cutUntil = w.now + length
	case 2:
		g.up.cutUntil, g.down.cutUntil = w.now+length, w.now+length
	case 3:
		g.pause(w.now, length)
	case 4:
		w.node.pause(w.now, length)
	case 5:
		g.pause(w.now, length)
		w.node.pause(w.now, length)
	case 6:
		g.pause(w.now, w.upTo(hiccup))
	case 7: // its link is made anew
		g.up.queue, g.down.queue = nil, nil
	case 8: // it is restarted, and what it has sent may still arrive
		g.diedAt = w.now
		w.gateways = append(w.gateways, w.newGateway())
	case 9:
		w.restartNode()
	case 10:
		w.servesFrom = w.now + length
	case 11:
		w.maxDelay = step + w.upTo(3*time.Second)
	case 12:
		w.term = Term(w.upTo(10 * time.Second))
	}
}

// TestSimulation: whatever happens, no client gets an answer under a lease that is revoked, or believes in a lock unless its
// gateway was stalled (PROTOCOL 16.52, 16.53).
func TestSimulation(t *testing.T) {
	var ended, recoveries, lateAnswers int
	for seed := range uint64(300) {
		w := newWorld(t, seed)
		w.run(worldAge, w.anyFault)
		ended, recoveries, lateAnswers = ended+w.ended, recoveries+w.recoveries, lateAnswers+w.lateAnswers
	}
	if ended == 0 || recoveries == 0 || lateAnswers == 0 {
		t.Errorf("%d backends were ended, %d lapsed leases renewed, and %d answers held back: each should happen", ended, recoveries, lateAnswers)
	}
}

// TestLostGateway: the backends of a gateway that has lost power end in time, and not those of another with its name.
func TestLostGateway(t *testing.T) {
	for seed := range uint64(50) {
		w := newWorld(t, seed)
		w.run(3*time.Second+w.upTo(time.Second), nil)
		lost := w.gateways[0]
		lost.diedAt = w.now
		w.run(7700*time.Millisecond, nil)
		for _, s := range w.backends {
			if !s.claimed || s.ended != (s.gateway == lost) {
				w.fail("a backend of the lost gateway: %t; claimed: %t; ended: %t", s.gateway == lost, s.claimed, s.ended)
			}
		}
	}
}

// TestStalls: a node ends nobody for its own stall or isolation. A gateway disconnects nobody for a stall that they share, or
// for a short one.
func TestStalls(t *testing.T) {
	for name, c := range map[string]struct {
		stall     func(w *world, length time.Duration)
		longest   time.Duration
		dismisses bool
	}{
		"the node": {longest: 30 * time.Second, dismisses: true, stall: func(w *world, length time.Duration) { w.node.pause(w.now, length) }},
		"the node's network": {longest: 30 * time.Second, dismisses: true, stall: func(w *world, length time.Duration) {
			w.servesFrom = w.now + length
			for _, g := range w.gateways {
				g.up.cutUntil, g.down.cutUntil = w.servesFrom, w.servesFrom
			}
		}},
		"the machine": {longest: 30 * time.Second, stall: func(w *world, length time.Duration) {
			w.node.pause(w.now, length)
			for _, g := range w.gateways {
				g.pause(w.now, length)
			}
		}},
		"the node, briefly": {longest: 4 * time.Second, stall: func(w *world, length time.Duration) { w.node.pause(w.now, length) }},
		"a gateway":         {longest: 6 * time.Second, stall: func(w *world, length time.Duration) { w.gateways[0].pause(w.now, length) }},
	} {
		for seed := range uint64(20) {
			w := newWorld(t, seed)
			for range 5 {
				w.run(3*time.Second+w.upTo(time.Second), nil)
				length := w.upTo(c.longest)
				c.stall(w, length)
				w.run(length, nil)
			}
			if w.run(10*time.Second, nil); len(w.revoked) > 0 || (w.dismissed > 0 && !c.dismisses) {
				w.fail("stalls of %s: %d leases are revoked, and %d clients disconnected", name, len(w.revoked), w.dismissed)
			}
		}
	}
}

// TestLimits: a holder of the gateway key cannot fill a node's memory.
func TestLimits(t *testing.T) {
	g := NewGrantor(0)
	for i := range 2 * maxLeases {
		grant := g.Grant(Request{Holder: HolderID(i)}, "", shortestTerm, time.Duration(i))
		for conn := range Conn(2 * maxClaims / maxLeases) {
			g.Claim(HolderID(i), grant.ID, conn, clientauth.Claim{PID: 1})
		}
	}
	if len(g.leases) != maxLeases || g.claims > maxClaims || g.leases[0] != nil {
		t.Errorf("there are %d leases with %d claims", len(g.leases), g.claims)
	}
	if g.Tick(2*forgetAfter, false); !g.IsIdle() || g.claims != 0 {
		t.Errorf("a standby keeps %d silent leases with %d claims", len(g.leases), g.claims)
	}
}
