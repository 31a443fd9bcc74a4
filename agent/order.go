// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// handleRequest dispatches an operator's request. Each row of cluster.Operations has its case.
func (m *Machine) handleRequest(from cluster.Incarnation, r cluster.Request) {
	switch {
	case m.st == nil:
		m.refuse(from, r, "this node has not joined a cluster yet: pgquorum status says why")
	case r.Op == cluster.OpSwitchover:
		m.handleSwitchover(from, r)
	case r.Op == cluster.OpPause, r.Op == cluster.OpResume:
		m.pauses = append(m.pauses, &pendingRequest{Request: r, from: from, began: m.now})
	case r.Op == cluster.OpAdd, r.Op == cluster.OpRemove:
		m.handleMemberChange(from, r)
	case r.Op == cluster.OpFailover:
		m.handleFailover(from, r)
	case r.Op == cluster.OpRecover && m.recovery != nil:
		m.refuse(from, r, "another such order is being looked at")
	case r.Op == cluster.OpRecover:
		m.recovery = &pendingRequest{Request: r, from: from, began: m.now}
	case r.Op == cluster.OpBackup:
		m.handleBackup(from, r)
	case r.Op == cluster.OpReindex:
		m.handleReindex(from, r)
	case r.Op == cluster.OpMakeRoom:
		m.handleMakeRoom(from, r)
	case r.Op == cluster.OpTransaction:
		m.handleXactStatus(from, r)
	case r.Op == cluster.OpUpgrade:
		m.handleUpgrade(from, r)
	case r.Op == cluster.OpRehearse:
		m.handleDryRun(from, r)
	default:
		m.refuse(from, r, "this node does not know the order "+string(r.Op))
	}
}

func (m *Machine) refuse(from cluster.Incarnation, r cluster.Request, why string) {
	m.answer(from, cluster.Response{ID: r.ID, Msg: why + cluster.Undone})
}

// pendingRequest is an operator's request that has not been answered yet.
type pendingRequest struct {
	cluster.Request
	from  cluster.Incarnation
	began time.Duration
	term  uint64 // of the leader to which it was last proposed

	system cluster.SystemID // of the upgraded data, if it finishes their upgrade
}

// pauseStep proposes pending pause and resume requests, and answers them once they are in the replicated state. It proposes once per raft leader: a duplicate could arrive after the next request, and undo it.
func (m *Machine) pauseStep() {
	m.pauses = slices.DeleteFunc(m.pauses, func(o *pendingRequest) bool {
		pause := o.Op == cluster.OpPause
		switch {
		case m.st.Paused == pause && m.raftLeader != 0: // a node that is cut off may not know the last order
			msg := "automatic failover is on"
			if pause {
				msg = "automatic failover is off until pgquorum resume"
			}
			m.answer(o.from, cluster.Response{ID: o.ID, OK: true, Msg: msg})
			return true
		case m.now > o.began+requestTimeout:
			m.answer(o.from, cluster.Response{ID: o.ID, Msg: "no majority of the nodes has confirmed it; it may still come to be: see pgquorum status"})
			return true
		case m.raftLeader != 0 && o.term != m.term:
			o.term = m.term
			m.emit(Propose{Command: cluster.Command{Pause: &cluster.Pause{Paused: pause}}})
		}
		return false
	})
}

func (m *Machine) answer(to cluster.Incarnation, r cluster.Response) {
	if to == m.opt.Self {
		m.emit(Answer{Response: r})
		return
	}
	m.send(to, cluster.Envelope{Response: &r})
}

// forwardedRequest is a request that this node has forwarded to another one.
type forwardedRequest struct {
	id uint64
	to cluster.Incarnation
}

func (m *Machine) forward(to cluster.Incarnation, r cluster.Request) {
	m.passed = append(m.passed, forwardedRequest{r.ID, to})
	m.send(to, cluster.Envelope{Request: &r})
}

// failForwarded answers the requests that were forwarded to a peer that has exited.
func (m *Machine) failForwarded(p *peer) {
	m.passed = slices.DeleteFunc(m.passed, func(o forwardedRequest) bool {
		if o.to == p.inc {
			m.emit(Answer{Response: cluster.Response{ID: o.id, Msg: string(p.name) + " has ended before it could answer: see pgquorum status"}})
		}
		return o.to == p.inc
	})
}

// handleMakeRoom has this node cloned, and allows the clone to delete the old data first. It is for a node whose clone does not fit, or whose Postgres exited on a full disk (PROTOCOL 8.5.a).
func (m *Machine) handleMakeRoom(from cluster.Incarnation, r cluster.Request) {
	switch name := string(m.opt.Name); {
	case m.isPrimary() || !m.node.cloneLacksSpace && (m.node.exitReason == "" || !m.space.Tight()):
		m.refuse(from, r, name+" does not wait for this: type it on a node for which pgquorum status proposes it")
	case m.opt.Rejoin.NoClone:
		m.refuse(from, r, "PGQUORUM_REJOIN does not allow a clone on "+name)
	case m.keepsRollbackData():
		m.refuse(from, r, "the old data of "+name+" are the way back from the last upgrade: pgquorum upgrade --finish gives that up")
	case !m.present(m.rewindSource()):
		m.refuse(from, r, "there is no primary to copy from")
	case !r.MayLose && m.mayBeAheadOfPrimary():
		m.refuse(from, r, "the old data of "+name+" may have commits that no other node has: copy its volume if you want them (docs/lost-commits.md), and add --may-lose-commits")
	default:
		m.node.mayDeleteUntil, m.node.lossAccepted, m.node.retryAt = m.now+time.Minute, r.MayLose, 0
		if m.taskIs(TaskRecovery) { // its replay may take longer than that to fail again
			m.killPostgres()
		}
		m.answer(from, cluster.Response{ID: r.ID, OK: true, Msg: name + " copies the data anew, and deletes its old data first if it needs their room; pgquorum status says how it goes"})
	}
}

// handleReindex has the primary rebuild the indexes that are misordered under its collations (PROTOCOL 5.4.j).
func (m *Machine) handleReindex(from cluster.Incarnation, r cluster.Request) {
	other := slices.IndexFunc(m.peers, func(p *peer) bool { return m.present(p) && p.status.Texts == cluster.TextsOutOfOrder })
	switch d := &m.image; {
	case !m.serves() && m.forwardToPrimary(from, r):
	case !m.serves():
		m.refuse(from, r, msgNoPrimary)
	case d.rebuild != "":
		d.reindexRequested = true
		m.answer(from, cluster.Response{ID: r.ID, OK: true, Msg: "the primary rebuilds " + d.rebuild + ". Clients go on. Unique indexes come first: if meanwhile " +
			"duplicates came in, pgquorum status names them. It also says how far this is"})
	case d.indexCheck != cluster.TextsAlike:
		m.refuse(from, r, "it is not known yet which indexes are in order: see pgquorum status")
	case other >= 0:
		name := string(m.st.NameOf(m.peers[other].inc))
		m.refuse(from, r, "the indexes are in order for the image of this primary, and not for that of "+name+
			". If all nodes are to have that one, run pgquorum switchover "+name+" first")
	default:
		m.answer(from, cluster.Response{ID: r.ID, OK: true, Msg: "all indexes are in order"})
	}
}

const (
	xactStatusTimeout = 3 * time.Second
	msgNoPrimary      = "there is no primary that serves: ask again"
	msgXactLookupBusy = "another transaction is being looked for: ask again"
)

// serves reports whether this node is the primary for its clients, under a lease that runs.
func (m *Machine) serves() bool { return m.isPrimary() && m.node.serving && m.leaseValid() }

// handleXactStatus finds out whether a transaction was committed. Only a serving primary can know; any other node forwards the request. Unauthenticated clients may ask (PROTOCOL 17.5).
func (m *Machine) handleXactStatus(from cluster.Incarnation, r cluster.Request) {
	id, err := cluster.ParseTransactionID(r.Transaction)
	switch {
	case err != nil:
		m.answer(from, cluster.Response{ID: r.ID, Msg: err.Error()})
	case slices.ContainsFunc(m.side, func(r *runningTask) bool { return r.Kind == TaskFate && r.Peer == from }):
		m.answer(from, cluster.Response{ID: r.ID, Msg: msgXactLookupBusy})
	case m.serves() && !m.switchover.active():
		m.runTask(Task{Kind: TaskFate, Limit: xactStatusTimeout, Peer: from, Request: r, Transaction: id})
	case m.forwardToPrimary(from, r):
	default:
		m.answer(from, cluster.Response{ID: r.ID, Msg: msgNoPrimary})
	}
}

// forwardToPrimary forwards a request made on this node to the primary, and reports whether it could. A request is forwarded at most once.
func (m *Machine) forwardToPrimary(from cluster.Incarnation, r cluster.Request) bool {
	p := m.peer(m.st.Primary())
	if from != m.opt.Self || m.electing() || p == nil || !p.linked() {
		return false
	}
	m.forward(p.inc, r)
	return true
}

// onXactStatusDone answers the request. What a primary has read counts only if it still serves the same epoch: the next one may have another history (PROTOCOL 17.4).
func (m *Machine) onXactStatusDone(t *runningTask, e Done) {
	f := e.Result.Fate
	switch {
	case !m.serves() || t.Epoch != m.epoch():
		f = cluster.Fate{Why: msgNoPrimary}
	case e.Err != nil: // what the error says is for the log alone
		f = cluster.Fate{Why: "the primary could not find out, as its log says: ask again"}
	}
	m.answer(t.Peer, cluster.Response{ID: t.Request.ID, OK: f.Known, Msg: f.String()})
}

// handleFailover has the raft leader elect another primary without a switchover (PROTOCOL 5.9).
func (m *Machine) handleFailover(from cluster.Incarnation, r cluster.Request) {
	refuse := func(why string) { m.refuse(from, r, why) }
	p := m.peer(m.st.Primary())
	serves := !m.electing() && (m.serves() || p != nil && m.present(p) && p.status.Serving)
	switch {
	case !m.isRaftLeader() && from == m.opt.Self && m.raftLeader != 0:
		m.forward(m.raftLeader, r)
	case !m.isRaftLeader():
		refuse(cmp.Or(m.View().Lacking(), "no majority of the nodes is in reach of "+string(m.opt.Name)))
	case m.switchover.request != nil:
		refuse("a change of the primary is under way")
	case serves && !m.leaderView().OthersCould():
		refuse("no other node can take over from " + string(m.st.NameOf(m.st.Primary())) + " now, which serves")
	case m.electing():
		m.switchover = switchoverState{phase: switchoverElection, began: m.now, epoch: m.epoch(), request: &r, from: from}
	default:
		m.requestElection(from, r)
	}
}

// dataLossPromptDelay is how long an election may take before an operator is asked to accept the loss of commits.
const dataLossPromptDelay = time.Second

// decideDataLoss handles a requested failover that cannot end without losing commits. It proceeds only with --may-lose-commits.
func (m *Machine) decideDataLoss() {
	h := &m.switchover
	if h.request == nil || h.request.Op != cluster.OpFailover || !m.isRaftLeader() || !m.electing() || m.now < m.phaseAt+dataLossPromptDelay {
		return
	}
	loss := m.leaderView().Loss()
	switch {
	case loss == "":
	case h.request.MayLose:
		m.leader.force = true
	default:
		h.phase = switchoverNone
		m.answerSwitchover(false, loss+". Are the others lost for ever? "+cluster.BackupsFirst+". Otherwise: pgquorum failover --may-lose-commits. After that, no restore brings these commits back")
	}
}

// recoverStep reads the end of WAL if it is unknown, and then carries out a pending recover request.
func (m *Machine) recoverStep() {
	o := m.recovery
	if o == nil {
		return
	}
	if s := m.Status(); s.Known || m.now > o.began+requestTimeout {
		m.recovery = nil
		m.handleRecover(o.from, o.Request, &s)
	} else if m.task == nil && !m.pg.Running {
		m.runTask(Task{Kind: TaskLook, Limit: 10 * time.Second})
	}
}

// handleRecover starts a new cluster with this node alone (PROTOCOL 9.10). Without the old cluster's id it only reports what would be lost.
func (m *Machine) handleRecover(from cluster.Incarnation, r cluster.Request, me *cluster.Status) {
	why := m.whyNotRecover(me)
	switch {
	case from != m.opt.Self:
		m.refuse(from, r, "give this order on the node that is to go on")
	case why != "":
		m.refuse(from, r, why)
	case r.Old == "":
		text := cluster.BackupsFirst + ". " + m.describeRecoveryLoss(me.Position)
		m.answer(from, cluster.Response{ID: r.ID, OK: true, Msg: text + ". " + splitBrainWarning + ". Nothing was done yet. To do it: pgquorum recover " + m.st.ClusterID})
	case r.Old != m.st.ClusterID:
		m.refuse(from, r, "the id of this cluster is "+m.st.ClusterID+", not "+r.Old)
	default:
		id := sha256.Sum256(fmt.Append(nil, m.st.ClusterID, m.opt.Self, m.opt.Boot))
		m.emit(Recover{State: m.st.Recover(m.opt.Self, hex.EncodeToString(id[:16])), Response: cluster.Response{
			ID: r.ID, OK: true, Msg: string(m.opt.Name) + " goes on alone. Its container ends now; if no restart policy starts it again, do so",
		}})
	}
}

// whyNotRecover returns why this node may not start a new cluster alone, or "".
func (m *Machine) whyNotRecover(self *cluster.Status) string {
	name, me := string(m.opt.Name), m.st.Member(m.opt.Self)
	v := m.View()
	linked, misplaced := v.Reached(), v.Misplaced()
	switch {
	case m.removalReason() != "":
		return m.removalReason()
	case misplaced != "":
		return misplaced
	case m.st.HasMajority(linked):
		return "a majority of the nodes is there: see pgquorum status, and pgquorum failover"
	case m.st.Phase == cluster.PhaseBlank:
		return "this cluster has no data yet"
	case me == nil || me.Quarantined:
		return name + " is not a member of the cluster any more"
	case !self.Eligible:
		return name + " cannot be the primary: " + self.WhyNot
	case !self.Known:
		return name + " does not know yet which commits it has: if that lasts, restart its container"
	}
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		switch {
		case mb == nil || mb.Witness || mb.Learner || !p.linked(): // these cannot go on alone
		case !m.present(p) || !p.status.Known:
			return string(mb.Name) + " is there too, and does not say which commits it has"
		case p.status.Position.Compare(self.Position) > 0:
			return string(mb.Name) + " is there too, and has newer commits: give the order there"
		}
	}
	return ""
}

// describeRecoveryLoss describes what a recovery loses.
func (m *Machine) describeRecoveryLoss(end cluster.Position) string {
	var others []string
	for _, mb := range m.st.Members {
		if mb.Inc != m.opt.Self {
			others = append(others, string(mb.Name))
		}
	}
	text := fmt.Sprintf("%s would go on alone, as a new cluster, with the commits that it has, up to %s", m.opt.Name, end.LSN)
	if n := cluster.Lost([]cluster.Report{{PrimaryEnd: m.node.primaryEnd}}, end); n > 0 {
		text += fmt.Sprintf(", which is at least %s of WAL less than the last primary had", cluster.RoughSize(n))
	}
	for _, p := range m.peers {
		if mb := m.st.Member(p.inc); mb != nil && mb.Learner && m.present(p) && (!p.status.Known || p.status.Position.Compare(end) > 0) {
			text += ". The read replica " + string(mb.Name) + " may have newer commits, and cannot go on alone: save its data first"
		}
	}
	return text + ". Commits that only " + strings.Join(others, " or ") + " had are lost, and their volumes can never be used with it again"
}

// removeTimeout is how long an operator waits until a node is removed. The cluster goes on with it afterwards.
const removeTimeout = time.Minute

// handleMemberChange begins to add or remove a member (PROTOCOL 9.13), unless that is bound to fail.
func (m *Machine) handleMemberChange(from cluster.Incarnation, r cluster.Request) {
	n, mb := r.Target, m.st.MemberNamed(r.Target)
	why := ""
	switch {
	case !n.Valid():
		why = fmt.Sprintf("%q is no name of a node: it %s", n, cluster.NameText)
	case m.st.Level < cluster.LevelNames:
		why = "some nodes run an older version, which does not know this order: update them first"
	case r.Op == cluster.OpAdd && mb != nil && !m.st.Dismissed(n):
		why = string(n) + " is a member already; to replace it, start a container with its name and an empty volume"
	case r.Op == cluster.OpAdd && len(m.namesWith(n)) > cluster.MostNodes:
		why = fmt.Sprintf("the cluster has %d nodes, with those that were added and have not joined yet, and no more are possible", cluster.MostNodes)
	case r.Op == cluster.OpRemove && mb == nil && !m.st.MayJoin(n, slices.ContainsFunc(m.peers, func(p *peer) bool { return p.name == n })):
		why = string(n) + " is not a member of this cluster"
	case r.Op == cluster.OpRemove && mb != nil:
		if why = m.leaderView().WhyStays(mb); why != "" {
			why = string(n) + " stays: " + why
		}
	}
	if why != "" {
		m.refuse(from, r, why)
		return
	}
	m.names = append(m.names, &pendingRequest{Request: r, from: from, began: m.now})
}

// membershipStep proposes pending member changes, and answers when they are done. Like pauseStep, it proposes once per raft leader.
func (m *Machine) membershipStep() {
	m.names = slices.DeleteFunc(m.names, func(o *pendingRequest) bool {
		want := cluster.NameOrder{Name: o.Target, Out: o.Op == cluster.OpRemove}
		known := slices.Contains(m.st.Names, want)
		mb := m.st.MemberNamed(o.Target)
		stays := func() string {
			if mb == nil || !want.Out {
				return ""
			}
			return m.leaderView().WhyStays(mb)
		}
		msg, ok := "", false
		switch {
		case known && !want.Out:
			msg, ok = m.joinInstructions(o.Target), true
		case known && mb == nil && m.st.VotersConfirmed() || want.Out && o.Target == m.opt.Name && m.removalReason() != "":
			msg, ok = fmt.Sprintf("%s is removed, and its data are left as they are; it may come back only after `pgquorum member add %s`", o.Target, o.Target), true
		case known && m.now > o.began+removeTimeout:
			msg = fmt.Sprintf("%s is not removed yet, and will be: %s", o.Target, cmp.Or(stays(), "see pgquorum status"))
		case !known && m.now > o.began+requestTimeout:
			msg = cmp.Or(stays(), "no majority of the nodes has confirmed it; it may still come to be: see pgquorum status")
		case !known && m.raftLeader != 0 && o.term != m.term:
			o.term = m.term
			m.emit(Propose{Command: cluster.Command{OrderName: &want}})
		}
		if msg != "" {
			m.answer(o.from, cluster.Response{ID: o.ID, OK: ok, Msg: msg})
		}
		return msg != ""
	})
}

// joinInstructions are what an operator has to do after adding a member.
func (m *Machine) joinInstructions(n cluster.NodeName) string {
	return fmt.Sprintf("%s may join: start a container with this hostname, an empty volume, the secrets of the others and PGQUORUM_PEERS=%s",
		n, cluster.JoinNames(m.namesWith(n), ","))
}

// namesWith are the names that the cluster has when n and all others that were added have joined.
func (m *Machine) namesWith(n cluster.NodeName) []cluster.NodeName {
	peers := []cluster.NodeName{n}
	for _, mb := range m.st.Members {
		if !m.st.Dismissed(mb.Name) {
			peers = append(peers, mb.Name)
		}
	}
	for _, o := range m.st.Names { // it may start before another one that was added
		if !o.Out {
			peers = append(peers, o.Name)
		}
	}
	slices.Sort(peers)
	return slices.Compact(peers)
}

// removalReason returns why this node is no longer a member, or "" if it is one as far as it knows.
func (m *Machine) removalReason() string {
	if m.removed != "" || m.st == nil {
		return m.removed
	}
	return m.st.WhyOut(m.opt.Name, m.opt.Self)
}

// splitBrainWarning warns of what a node cannot see: it may itself be the partitioned one.
const splitBrainWarning = "First make sure that the others are off and stay off: if they are only out of reach, two databases would accept writes"
