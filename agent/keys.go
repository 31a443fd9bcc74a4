// SPDX-License-Identifier: Apache-2.0

package agent

// The servers' certificates and the cluster's own passwords all derive from a seed in the replicated state.
// `pgquorum rotate-keys` replaces it in two steps, so that no client is locked out (PROTOCOL 9.14):
//
//  1. The next seed is announced. Clients can be given both certificate authorities.
//  2. With --finish it becomes the seed. Each node reloads its certificate, and the primary changes the passwords.
//
// Passwords reach the standbys through WAL, so the data of a node may have older ones than the state. Seeds are numbered
// by generation, and each node reports the generation in its data. A standby logs in with that of its upstream.

import (
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	keysTaskLimit = 5 * time.Second
	keysPoll      = 100 * time.Millisecond // while the data has other passwords than the state
	keysRetry     = time.Second            // after a failure

	distributeCA = "give every client the output of `pgquorum ca`"
	keysNextStep = distributeCA + ", then run `pgquorum rotate-keys --finish`"
)

// KeysTask is what a TaskKeys does.
type KeysTask struct {
	Step     uint64 // the cluster's KeyStep
	Upstream uint64 // the generation of the password that the upstream accepts
	Running  bool   // reload the certificate, and find out which passwords the data has
}

type keysHost interface {
	effects
	serves() bool
	admitsClients() bool
	role() cluster.Role
	upstreamNode() cluster.Incarnation
	expediteStatus()
}

// keysJob rotates the certificates and passwords.
type keysJob struct {
	*core
	host keysHost

	done     KeysTask       // what the last successful task has put into force
	inData   uint64         // the generation of the passwords in this node's data; zero: not known
	nextAt   time.Duration  // the same task is not repeated before
	retryAt  time.Duration  // no task runs before
	requests []*keysRequest // that were made on this node, and are not answered yet
}

// keysRequest is an operator's request that waits for its step, and then for the nodes to apply it.
type keysRequest struct {
	pendingRequest
	step  cluster.RotateKeys // the command, which names the step that it follows
	index uint64             // the applied index that showed the step; zero: not taken yet
}

// handle begins or finishes a rotation. Any node proposes that itself, so the request is never forwarded.
func (j *keysJob) handle(from cluster.Incarnation, r cluster.Request) {
	switch {
	case r.Finish && !j.st.RotatingKeys():
		j.host.refuse(from, r, "no key rotation is unfinished: `pgquorum rotate-keys` begins one")
	case !r.Finish && j.st.RotatingKeys(): // another CA would invalidate the files that clients were given
		j.host.refuse(from, r, "a key rotation is unfinished: "+keysNextStep)
	case r.Finish && r.Seed != "", !r.Finish && r.Seed == "":
		j.host.refuse(from, r, "a new seed is needed to begin a key rotation, and none to finish it")
	case !j.host.serves() && !j.otherServes():
		j.host.refuse(from, r, msgNoPrimary)
	default:
		j.requests = append(j.requests, &keysRequest{
			Request: r, from: from, began: j.now,
			step: cluster.RotateKeys{After: j.st.KeyStep(), Next: r.Seed},
		})
	}
}

// step puts rotated keys into force on this node, and advances the operators' requests.
func (j *keysJob) step() {
	if j.st.Keys != nil { // nil: there has never been a rotation
		j.refresh()
	}
	j.requests = slices.DeleteFunc(j.requests, j.advanceRequest)
}

// refresh runs a TaskKeys until Postgres has the state's keys, and the upstream file the upstream's password.
func (j *keysJob) refresh() {
	// KeyStep counts the steps of all rotations so far, so it changes with each of the two above.
	want := KeysTask{Step: j.st.KeyStep(), Upstream: j.upstreamKeys(), Running: j.pg.Running}
	if !want.Running { // its data may be replaced, so what was known of it does not count
		j.inData = 0
		j.done.Running = false
	}
	if j.opt.Witness { // it has no Postgres
		j.done = want
		return
	}
	// No event tells when the new passwords have been replayed, so the task is repeated until it finds them.
	dataIsBehind := want.Running && j.inData != j.st.CurrentSeed().Generation
	due := want != j.done || (dataIsBehind && j.now >= j.nextAt)
	if !due || j.now < j.retryAt || j.tasks.inBackground(TaskKeys) {
		return
	}
	// The primary does not wait for its admission: a node that must be rewound to complete the quorum needs the present
	// password.
	setsPasswords := j.isPrimary() && j.pg.ReadWrite && j.tasks.foreground == nil
	j.host.runTask(Task{Kind: TaskKeys, Limit: keysTaskLimit, Keys: want, Primary: setsPasswords})
}

// upstreamKeys is the generation of the password that this node's upstream accepts. A password changes through WAL, so
// a standby that is about to be promoted may have an older one than the state. An old password is used only while a
// member reports it: otherwise whoever knows it could pose as the upstream.
func (j *keysJob) upstreamKeys() uint64 {
	if p := j.peers.get(j.host.upstreamNode()); j.present(p) && p.status.Keys != 0 {
		return p.status.Keys
	}
	return j.st.CurrentSeed().Generation
}

// onTaskDone records what a TaskKeys has put into force, or when to try again.
func (j *keysJob) onTaskDone(t *runningTask, e Done) {
	switch {
	case e.Err != nil:
		j.retryAt = j.now + keysRetry
	case e.Result.Keys.Busy:
		j.retryAt = j.now + keysPoll
	default:
		if j.inData != e.Result.Keys.InData { // standbys choose their password by it
			j.host.expediteStatus()
		}
		j.done = t.Keys
		j.inData = e.Result.Keys.InData
		j.nextAt = j.now + keysPoll
	}
}

// KeysResult is what a TaskKeys has found.
type KeysResult struct {
	InData uint64 // the generation of the passwords in the data; zero: not known
	Busy   bool   // Postgres is starting or stopping, so the certificate was not reloaded
}

// advanceRequest proposes a request's step until raft has applied it. It then waits for the running nodes to carry
// the step out, and answers.
func (j *keysJob) advanceRequest(o *keysRequest) (answered bool) {
	late := j.now > o.began+requestTimeout
	applied := j.st.KeyStep() != o.step.After
	switch {
	case !applied && late:
		j.host.answer(o.from, o.ID, unknown(msgUnconfirmed))
		return true
	case !applied:
		j.host.propose("rotate keys", cluster.Command{RotateKeys: &o.step})
		return false
	}
	if o.index == 0 {
		o.index = j.applied
	}
	behind, absent := j.nodesWithOldKeys(o)
	missing := slices.Concat(behind, absent)
	// Only the primary changes the passwords, so it is waited for even while it is down.
	primaryMissing := o.Finish && slices.Contains(missing, string(j.st.NameOf(j.st.Primary())))
	worthWaiting := len(behind) > 0 || primaryMissing
	if worthWaiting && !late {
		return false
	}
	j.host.answer(o.from, o.ID, keysAnswer(o.Finish, primaryMissing, missing))
	return true
}

// keysAnswer words the result of a step that raft has applied. missing names the nodes that have not carried it out.
func keysAnswer(finish, primaryMissing bool, missing []string) cluster.Response {
	note := ""
	if len(missing) > 0 {
		note = ". Not applied yet, until it has caught up: " + strings.Join(slices.Sorted(slices.Values(missing)), ", ")
	}
	switch {
	case primaryMissing:
		return unknown("the new keys are recorded, but the primary does not use them yet, " +
			"and keeps trying: see its log" + note)
	case finish:
		return done("certificates, keys and the cluster's passwords are replaced: " +
			distributeCA + " again, so that it no longer trusts the old CA" + note)
	}
	return done("the new CA is announced: " + keysNextStep + note)
}

// nodesWithOldKeys names the members that have not applied a request's step: those that soon will, and those that are
// down.
func (j *keysJob) nodesWithOldKeys(o *keysRequest) (behind, absent []string) {
	generation := cluster.KeyGenerationAt(o.step.After + 1)
	for _, mb := range j.st.Members {
		s := j.statusOf(mb.Inc)
		needsPasswords := o.Finish && !mb.Witness // otherwise it is enough that it has applied raft's entry
		switch {
		case s == nil, needsPasswords && s.Role == cluster.RoleDown:
			absent = append(absent, string(mb.Name))
		case s.RaftMatch < o.index, needsPasswords && s.Keys < generation:
			behind = append(behind, string(mb.Name))
		}
	}
	return behind, absent
}

// statusOf returns a member's status, or nil if it has not been heard lately. That of this node has only the fields
// that nodesWithOldKeys reads.
func (j *keysJob) statusOf(inc cluster.Incarnation) *cluster.Status {
	if inc == j.opt.Self {
		return &cluster.Status{Role: j.host.role(), RaftMatch: j.applied, Keys: j.inData}
	}
	if p := j.peers.get(inc); j.present(p) {
		return p.status
	}
	return nil
}

// addStatus reports which passwords the data has, and reminds the operator of an unfinished rotation.
func (j *keysJob) addStatus(s *cluster.Status) {
	s.Keys = j.inData
	if j.host.admitsClients() && j.st != nil && j.st.RotatingKeys() {
		s.Advice = append(s.Advice, "a key rotation is unfinished: "+keysNextStep)
	}
}
