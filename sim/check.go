// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// checker checks at every event whether an invariant of PROTOCOL 13 is broken.
type checker struct {
	w      *World
	err    error
	states map[uint64]uint64 // index -> hash of the state: every node applies the same

	acks         []uint64 // acknowledged transactions, in order
	tried        int
	newest       *cluster.State  // the furthest state that anybody applied
	index        uint64          // of newest
	electedXacts map[uint64]bool // transactions in the WAL that the newest election chose
	checked      map[uint64]bool // elections checked
	root         walRecord       // the first record of the last primary that was admitted

	off      bool                   // check nothing: this run is about Postgres alone
	forged   map[cluster.Epoch]bool // epochs in which an attacker has reset the primary's links (6.7)
	reported map[cluster.Incarnation]reported

	admissions int
	lastAck    time.Duration
	asyncAcks  []asyncAck

	mode   cluster.Mode    // that holds for commits
	denied map[uint64]bool // transactions that a gateway may have reported as not committed
}

// asyncAck is a commit that was acknowledged in async mode.
type asyncAck struct {
	at    time.Duration
	epoch cluster.Epoch
	lsn   cluster.LSN
}

// reported is what a node reported in its last report for an election.
type reported struct {
	epoch cluster.Epoch
	pos   cluster.Position
}

// ViolatedRule returns the invariant that is broken according to an error; empty: none.
func ViolatedRule(err error) string {
	if v, ok := errors.AsType[*Violation](err); ok {
		return v.Rule
	}
	if err != nil {
		return "error"
	}
	return ""
}

// Violation is a broken invariant.
type Violation struct{ Rule, Text string }

func (v *Violation) Error() string { return v.Rule + ": " + v.Text }

func newChecker(w *World) *checker {
	return &checker{
		w: w, states: map[uint64]uint64{}, checked: map[uint64]bool{}, forged: map[cluster.Epoch]bool{},
		reported: map[cluster.Incarnation]reported{}, mode: w.opt.Mode, denied: map[uint64]bool{},
	}
}

func (c *checker) fail(rule, format string, args ...any) {
	if c.err == nil && !c.off {
		c.err = &Violation{rule, fmt.Sprintf(format, args...)}
		c.w.note("CHECK", "VIOLATION %v", c.err)
	}
}

func (c *checker) isSynchronous() bool { return c.mode == cluster.ModeQuorum }

// applied checks that every node has the same state at the same index, and that epochs and timelines only grow (I3).
func (c *checker) applied(l *container, index uint64, s *cluster.State) {
	h := fnv.New64a()
	_, _ = h.Write(s.Encode())
	if was, ok := c.states[index]; ok && was != h.Sum64() {
		c.fail("I15", "%s has another state at index %d", l.n.name, index)
	}
	c.states[index] = h.Sum64()
	if index <= c.index && c.newest != nil {
		return
	}
	if old := c.newest; old != nil {
		c.checkMonotonic(old, s)
	}
	c.newest, c.index = s, index
}

func (c *checker) checkMonotonic(old, s *cluster.State) {
	if s.Epoch().Epoch < old.Epoch().Epoch || s.HighestTL < old.HighestTL {
		c.fail("I3", "epoch %d after %d, timeline %d after %d", s.Epoch().Epoch, old.Epoch().Epoch, s.HighestTL, old.HighestTL)
	}
	var last cluster.EpochRecord
	for i, e := range s.Epochs {
		if i > 0 && (e.Epoch <= last.Epoch || e.Timeline <= last.Timeline) {
			c.fail("I3", "epoch %d timeline %d after epoch %d timeline %d", e.Epoch, e.Timeline, last.Epoch, last.Timeline)
		}
		last = e
	}
	if s.Phase == cluster.PhaseElecting && old.Phase == s.Phase && old.Election.Epoch == s.Election.Epoch && old.Election.Index != s.Election.Index {
		c.fail("I4", "two open elections for epoch %d", s.Election.Epoch)
	}
	if s.Primary() != old.Primary() && s.Epoch().Epoch == old.Epoch().Epoch {
		c.fail("I14", "another primary in epoch %d", s.Epoch().Epoch)
	}
}

// checkFormation checks that no second cluster is formed while data of the first may exist (I7).
func (c *checker) checkFormation(l *container, id string) {
	for _, n := range c.w.nodes {
		if o := n.vol.genesis; o != nil && o.ClusterID != id {
			c.fail("I7", "%s becomes part of cluster %s, and the volume of %s is of %s", l.n.name, id, n.name, o.ClusterID)
		}
	}
	s := c.newest
	if s == nil || s.ClusterID == id {
		return
	}
	if s.Phase != cluster.PhaseBlank {
		c.fail("I7", "%s becomes part of cluster %s after %s had data", l.n.name, id, s.ClusterID)
	}
	c.recovered() // the first cluster was lost with its only volume
}

// recovered begins a new log, whose indices begin at 1.
func (c *checker) recovered() {
	c.newest, c.index = nil, 0
	clear(c.states)
	clear(c.checked)
}

// command checks each accepted command once.
func (c *checker) command(l *container, index uint64, old, s *cluster.State, cmd cluster.Command) {
	if c.checked[index] {
		return
	}
	c.checked[index] = true
	if cmd.BeginElection == nil && cmd.Elect == nil && cmd.ChangeD == nil && cmd.SettleD == nil && cmd.RevertD == nil && cmd.MergeD == nil {
		return
	}
	c.w.note("log", "%d %s", index, cmd.Encode())
	c.followMode(cmd)
	if cmd.Elect != nil {
		c.checkElection(l, old, s, *cmd.Elect)
	}
}

// checkElection checks an election (I4), by other means than the guards of Apply, and that no acknowledged commit is
// lost by it (I1).
func (c *checker) checkElection(l *container, old, s *cluster.State, e cluster.Elect) {
	known := map[cluster.Incarnation]bool{}
	var who []cluster.Incarnation
	var best, offered cluster.Position // offered: by a donor that may have withdrawn its report since
	for _, r := range e.Reports {
		if r.Known && r.Position.Compare(best) > 0 {
			best = r.Position
		}
	}
	for _, sent := range c.reported { // a donor that has restarted is not among the reports at all
		if sent.epoch == e.Epoch && sent.pos.Compare(offered) > 0 {
			offered = sent.pos
		}
	}
	for _, r := range e.Reports {
		if r.Known {
			known[r.Inc] = true
		}
		// A node may have more WAL than it reported, if somebody has promoted it manually since then, or if it has
		// caught up while this command was on its way. A catch-up takes it no further than the best position.
		v := c.w.volume(r.Inc)
		if r.Known && v != nil && old.Assigned(v.pg.end().Timeline) && v.pg.end().Compare(r.Position) > 0 && v.pg.end().Compare(best) > 0 &&
			v.pg.end().Compare(offered) > 0 && c.reported[r.Inc] != (reported{e.Epoch, r.Position}) {
			c.fail("I4", "epoch %d elected by a report of %s that it did not make: %s", e.Epoch, c.w.nameOf(r.Inc), r.Position)
		}
		who = append(who, r.Inc)
		if v := c.w.volume(r.Inc); v != nil && v.promise < e.Epoch {
			c.fail("I13", "%s reported for epoch %d and has promised %d durably", c.w.nameOf(r.Inc), e.Epoch, v.promise)
		}
	}
	for _, cfg := range old.Configs {
		votes := 0
		for _, inc := range cfg.Voters {
			if slices.Contains(who, inc) {
				votes++
			}
		}
		if votes*2 <= len(cfg.Voters) {
			c.fail("I4", "epoch %d elected by %d of %d voters", e.Epoch, votes, len(cfg.Voters))
		}
	}
	c.checkCoverage(old, e, known)
	c.checkAsyncLoss(old, e, best)
	c.checkLeaseExpired(old, e)
	c.checkHistory(s, e)
	c.checkWinnerWAL(s, e)
}

// checkCoverage checks that the reports cover every durability set that can have acknowledged a commit (3.2.a).
func (c *checker) checkCoverage(old *cluster.State, e cluster.Elect, known map[cluster.Incarnation]bool) {
	for _, d := range []*cluster.Durability{&old.D, old.Pending} {
		if d == nil || d.Mode == cluster.ModeAsync || known[old.Primary()] || e.Forced || e.Back {
			continue
		}
		n := 0
		for _, inc := range d.Set {
			if known[inc] {
				n++
			}
		}
		if n < len(d.Set)-d.K {
			c.fail("I4", "epoch %d elected with %d of the set of %d, k %d", e.Epoch, n, len(d.Set), d.K)
		}
	}
}

// asyncLossWindow is how long a primary may acknowledge commits of which no majority hears: a lease, and the age of a
// status.
const asyncLossWindow = 3 * time.Second

// checkAsyncLoss checks that async mode loses no more than its limit and the commits of the last moments (3.5.b),
// unless the old primary's data is gone, or an operator gives it up.
func (c *checker) checkAsyncLoss(old *cluster.State, e cluster.Elect, best cluster.Position) {
	p := old.Member(old.Primary())
	if e.Forced || e.Back || p == nil || p.Quarantined || c.w.volume(p.Inc) == nil || c.w.volume(p.Inc).pg.tampered {
		return
	}
	for _, a := range c.asyncAcks {
		if a.at < c.lastAck-asyncLossWindow && a.epoch == old.Epoch().Epoch && a.lsn > best.LSN+cluster.LSN(c.w.opt.MaxLag) {
			c.fail("3.5.b", "epoch %d is elected at %s, and %s had acknowledged %s, %s before its last commit", e.Epoch, best, p.Name, a.lsn, c.lastAck-a.at)
			return
		}
	}
}

// checkHistory checks that the history gives the cause, the rules and the positions of a change of primary (I10).
func (c *checker) checkHistory(s *cluster.State, e cluster.Elect) {
	what := map[string]bool{}
	for _, d := range s.History {
		if d.Epoch == e.Epoch && d.Rule != "" && d.Detail != "" {
			what[d.What] = true
		}
	}
	if !what["begin_election"] || !what["elect"] || len(e.Reports) == 0 {
		c.fail("I10", "the history does not say why epoch %d was elected", e.Epoch)
	}
}

// checkLeaseExpired checks that the old primary's lease has ended, or its processes have (I2). A Postgres that somebody
// promoted manually has no lease, and runs until its PID 1 notices (PROTOCOL 15.e).
func (c *checker) checkLeaseExpired(old *cluster.State, e cluster.Elect) {
	for _, n := range c.w.nodes {
		l := n.life
		if c.forged[old.Epoch().Epoch] || n.vol.inc != old.Primary() || l == nil || l.pg == nil || !l.pg.rw || l.pg.orphaned || l.pg.promotedExternally {
			continue
		}
		left := l.deadline + cluster.KillMargin - l.localTime()
		if left > 0 {
			c.fail("I2", "epoch %d elected (%s) while the lease of %s runs for %s more", e.Epoch, e.Wait, n.name, left)
		} else if !l.frozen && !l.suspended && !l.justThawed() {
			c.fail("I2", "epoch %d elected (%s) and postgres of %s still runs", e.Epoch, e.Wait, n.name)
		}
	}
}

// checkWinnerWAL checks that the WAL of the winner has every acknowledged transaction.
func (c *checker) checkWinnerWAL(s *cluster.State, e cluster.Elect) {
	v := c.w.volume(e.Candidate)
	if v == nil {
		return
	}
	pg := v.pg
	if v.alternate != nil && v.alternate.system == s.System { // it swaps it in now
		pg = v.alternate
	}
	elected := s.Epoch().Elected
	if pg.tampered && pg.end() != elected { // since its report: it must not serve, as readWrite checks
		return
	}
	canon, root := map[uint64]bool{}, c.root.uid == 0
	for _, r := range pg.recs[:pg.flushed] {
		if r.tl > elected.Timeline || (r.tl == elected.Timeline && r.end > elected.LSN) {
			break
		}
		root = root || r.uid == c.root.uid
		if r.id != 0 {
			canon[r.id] = true
		}
	}
	c.checkDenied(e, canon)
	if s.Epoch().Lossy {
		if c.isSynchronous() && !c.w.mayLose {
			c.fail("I1", "epoch %d discards commits, and no operator accepted that", e.Epoch)
		}
		c.acks = slices.DeleteFunc(c.acks, func(id uint64) bool { return !canon[id] })
	} else if c.isSynchronous() && !root { // a transaction that this primary had called lost could be there again
		c.fail("17.4", "epoch %d has another history than the last primary that served", e.Epoch)
	}
	if got := pg.end(); got.Compare(elected) < 0 {
		c.fail("I13", "%s was elected at %s and ends at %s", c.w.nameOf(e.Candidate), elected, got)
	}
	c.electedXacts = canon
	c.checkHasAcked(canon, fmt.Sprintf("election of epoch %d: the WAL of %s", e.Epoch, c.w.nameOf(e.Candidate)))
}

func (c *checker) checkHasAcked(ids map[uint64]bool, who string) {
	if !c.isSynchronous() {
		return
	}
	for _, id := range c.acks {
		if !ids[id] {
			c.fail("I1", "%s lacks acknowledged transaction %d", who, id)
			return
		}
	}
}

func idsOf(d *dataDir) map[uint64]bool {
	ids := map[uint64]bool{}
	for _, r := range d.recs {
		if r.id != 0 {
			ids[r.id] = true
		}
	}
	return ids
}

// acked is called when a client is told that its transaction is safe.
func (c *checker) acked(p *postgres, t *commit) {
	c.underLease(p, "acknowledges a commit")
	c.lastAck = c.w.now
	if !c.isSynchronous() {
		c.asyncAcks = append(c.asyncAcks, asyncAck{c.w.now, p.epoch, t.lsn})
	}
	if c.newest == nil || p.epoch >= c.newest.Epoch().Epoch || c.electedXacts[t.id] {
		c.acks = append(c.acks, t.id)
	} else if c.isSynchronous() {
		c.fail("I1", "%s acknowledges transaction %d as primary of epoch %d, and epoch %d does not have it",
			p.l.n.name, t.id, p.epoch, c.newest.Epoch().Epoch)
	}
}

// underLease checks that a primary reads and commits for clients only during its lease (4.5.a, except 15.c). Without a
// deadline it is being killed already.
func (c *checker) underLease(p *postgres, what string) {
	l := p.l
	if over := l.localTime() - l.deadline - cluster.KillMargin; l.suspended || (l.deadline != 0 && over >= 0 && !l.justThawed()) {
		c.fail("4.5.a", "%s %s, %s after the end of its lease", l.n.name, what, over)
	}
}

// resumed checks that a suspended Postgres goes on only if no other has been elected (I2).
func (c *checker) resumed(l *container) {
	if p := l.pg; p != nil && p.gate && !c.forged[p.epoch] && c.newest != nil && c.newest.Epoch().Epoch > p.epoch {
		c.fail("I2", "postgres of %s goes on in epoch %d, and epoch %d is elected", l.n.name, p.epoch, c.newest.Epoch().Epoch)
	}
}

// readWrite is called when a Postgres begins to run read-write.
func (c *checker) readWrite(l *container, t agent.Task) {
	if got := l.pg.timeline(); got != t.Timeline {
		c.fail("I3", "%s runs read-write on timeline %d in epoch %d, whose timeline is %d", l.n.name, got, t.Epoch, t.Timeline)
	}
	if c.newest == nil || t.Epoch < c.newest.Epoch().Epoch {
		return // another epoch has begun while it started: it cannot acknowledge anything
	}
	c.checkHasAcked(idsOf(l.pg.d), fmt.Sprintf("epoch %d: the WAL of %s", t.Epoch, l.n.name))
}

// admitted checks a primary that lets clients in (I1, I2).
func (c *checker) admitted(p *postgres) {
	c.admissions++
	if c.newest != nil && p.epoch < c.newest.Epoch().Epoch {
		return
	}
	if p.l.fsm.State().NeedsCopy {
		c.fail("9.4", "%s admits clients of a new cluster before a second node holds commits", p.l.n.name)
	}
	c.checkHasAcked(idsOf(p.d), fmt.Sprintf("epoch %d: admitting %s", p.epoch, p.l.n.name))
	c.root = p.began
	c.recordDenied(p)
	c.checkRecoveredWALReplicated(p)
	for _, n := range c.w.nodes {
		if o := n.life; o != nil && o != p.l && !c.forged[o.pgEpoch()] && o.pg != nil && o.pg.gate && !o.frozen && !o.suspended && !o.justThawed() {
			c.fail("I2", "%s is admitted in epoch %d while %s serves epoch %d", p.l.n.name, p.epoch, n.name, o.pg.epoch)
		}
	}
}

// checkRecoveredWALReplicated checks that enough other nodes have on disk what clients will read on the primary (I5).
// While a change is pending, it is enough for one of the two durabilities, because an election needs coverage under
// both (3.3.a).
func (c *checker) checkRecoveredWALReplicated(p *postgres) {
	s := p.l.fsm.State()
	if why := c.missingReplicas(p, s.D); why != "" && (s.Pending == nil || c.missingReplicas(p, *s.Pending) != "") {
		c.fail("I5", "%s", why)
	}
}

func (c *checker) missingReplicas(p *postgres, d cluster.Durability) string {
	if !c.isSynchronous() || d.K == 0 {
		return ""
	}
	n := 0
	for _, o := range c.w.nodes {
		v := o.vol
		if o != p.l.n && slices.Contains(d.Set, v.inc) && slices.ContainsFunc(v.pg.recs[:v.pg.flushed], func(r walRecord) bool { return r.uid == p.began.uid }) {
			n++
		}
	}
	if n < d.K {
		return fmt.Sprintf("%s is admitted in epoch %d and %d others hold what its recovery brought back, not %d", p.l.n.name, p.epoch, n, d.K)
	}
	return ""
}

func (l *container) pgEpoch() cluster.Epoch {
	if l.pg == nil {
		return 0
	}
	return l.pg.epoch
}

// restarted checks a primary that starts read-write again in its own epoch (5.8).
func (c *checker) restarted(l *container, mayLackWAL bool) {
	if mayLackWAL && l.fsm.State() != nil && len(l.fsm.State().D.Set) > 1 {
		c.fail("5.8", "%s starts read-write after a reboot of its host without a shutdown", l.n.name)
	}
}

// attached checks that a standby with a listed name has a prefix of its upstream's history (I12).
func (c *checker) attached(s *stream) {
	if s.diverged && slices.Contains(s.up.names, s.app) {
		c.fail("I12", "%s streams from %s as %s and holds what it does not", s.down.l.n.name, s.host, s.app)
	}
}

// checkUpstreamSet checks the same when the upstream file is set, whatever the standby's name.
func (c *checker) checkUpstreamSet(l *container, f upstreamFile) {
	o := c.w.nodeNamed(f.host)
	if o == nil || o.life == nil || l.pg == nil || o.life.pg == nil || l.pg.rw { // a read-write Postgres does not read the file
		return
	}
	mine, theirs := l.pg.d.recs, o.vol.pg.recs
	if n := len(mine); n > len(theirs) || (n > 0 && mine[n-1].uid != theirs[n-1].uid) {
		c.fail("I12", "the upstream file of %s is set to %s, which does not have all of its WAL", l.n.name, f.host)
	}
}

// ackUsed checks that a node which has reported acknowledges nothing beyond its report to a primary of an older epoch
// (I11).
func (c *checker) ackUsed(s *stream, lsn cluster.LSN) {
	r, ok := c.reported[s.down.l.vol.inc]
	if ok && s.up.rw && s.up.epoch < r.epoch && lsn > s.acked && lsn > r.pos.LSN && slices.Contains(s.up.names, s.app) {
		c.fail("I11", "%s reported %s for epoch %d and acknowledges %s of epoch %d", s.down.l.n.name, r.pos, r.epoch, lsn, s.up.epoch)
	}
}

// promise checks that a node's promise only grows (I13).
func (c *checker) promise(l *container, e cluster.Epoch) {
	if e < l.vol.promise {
		c.fail("I13", "%s promises %d after %d", l.n.name, e, l.vol.promise)
	}
}

// sent checks messages: a report must rest on a promise that is durable (I13).
func (c *checker) sent(l *container, env cluster.Envelope) {
	r := env.Report
	if s := c.newest; s != nil && (r != nil || env.Grant != nil) {
		if m := s.Member(env.From); m != nil && m.Quarantined {
			c.fail("I6", "%s takes part and is quarantined", l.n.name)
		}
	}
	if r == nil {
		return
	}
	if r.Known && l.fsm.State() != nil {
		c.reported[r.Inc] = reported{l.fsm.State().Election.Epoch, r.Position}
	}
	if r.Promise > l.vol.promise {
		c.fail("I13", "%s reports promise %d, durable is %d", l.n.name, r.Promise, l.vol.promise)
	}
	upgraded := !r.Eligible && r.Upgraded != nil && l.vol.alternate != nil // it holds the upgraded data
	if r.Known && !upgraded && l.vol.pg.end().Compare(r.Position) < 0 {
		c.fail("I13", "%s reports %s and holds %s", l.n.name, r.Position, l.vol.pg.end())
	}
	if r.Known && r.Position.Compare(l.vol.floor) < 0 {
		c.fail("I13", "%s reports %s below its floor %s", l.n.name, r.Position, l.vol.floor)
	}
}

// stepped is called after each step of a machine.
func (c *checker) stepped(*container) {}
