// SPDX-License-Identifier: Apache-2.0

package agent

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

// keysState belongs to the rotation of certificates and passwords (PROTOCOL 9.14).
type keysState struct {
	done     KeysTask      // by the last task that succeeded
	inData   uint64        // the generation of the passwords in this node's data; zero: not known
	nextAt   time.Duration // the same task is not repeated before
	retryAt  time.Duration // no task runs before
	requests []*keysRequest
}

// keysRequest is an operator's request that waits for its step, and then for the nodes to apply it.
type keysRequest struct {
	pendingRequest
	step  cluster.RotateKeys
	index uint64 // the applied index that showed the step; zero: not taken yet
}

// handleRotateKeys begins or finishes a rotation. Any node proposes that itself, so the request is never forwarded.
func (m *Machine) handleRotateKeys(from cluster.Incarnation, r cluster.Request) {
	switch {
	case m.st.Level < cluster.LevelConfig:
		m.refuse(from, r, msgUpdateFirst)
	case r.Finish && !m.st.RotatingKeys():
		m.refuse(from, r, "no key rotation is unfinished: `pgquorum rotate-keys` begins one")
	case !r.Finish && m.st.RotatingKeys(): // another CA would invalidate the files that clients were given
		m.refuse(from, r, "a key rotation is unfinished: "+keysNextStep)
	case r.Finish != (r.Seed == ""):
		m.refuse(from, r, "a new seed is needed to begin a key rotation, and none to finish it")
	case !m.serves() && !m.otherServes():
		m.refuse(from, r, msgNoPrimary)
	default:
		m.keys.requests = append(m.keys.requests, &keysRequest{
			pendingRequest: pendingRequest{Request: r, from: from, began: m.now},
			step:           cluster.RotateKeys{After: m.st.KeyStep(), Next: r.Seed},
		})
	}
}

func (m *Machine) keysStep() {
	if m.st.Keys != nil {
		m.refreshKeys()
	}
	m.keys.requests = slices.DeleteFunc(m.keys.requests, m.advanceKeysRequest)
}

// refreshKeys runs a TaskKeys until Postgres has the state's keys, and the upstream file the upstream's password.
func (m *Machine) refreshKeys() {
	k := &m.keys
	want := KeysTask{Step: m.st.KeyStep(), Upstream: m.upstreamKeys(), Running: m.pg.Running}
	if !want.Running { // its data may be replaced
		k.inData, k.done.Running = 0, false
	}
	behind := want.Running && k.inData != m.st.CurrentSeed().Generation && m.now >= k.nextAt
	switch {
	case m.opt.Witness:
		k.done = want
	case (want != k.done || behind) && m.now >= k.retryAt && !m.tasks.inBackground(TaskKeys):
		// Before admission too: a node that must be rewound to complete the quorum needs the present password.
		writes := m.isPrimary() && m.pg.ReadWrite && !m.electing() && m.tasks.foreground == nil
		m.runTask(Task{Kind: TaskKeys, Limit: keysTaskLimit, Keys: want, Primary: writes})
	}
}

// upstreamKeys is the generation of the password that this node's upstream accepts. A password changes through WAL, so
// a standby that is about to be promoted may have an older one than the state. An old password is used only while a
// member reports it: otherwise whoever knows it could pose as the upstream.
func (m *Machine) upstreamKeys() uint64 {
	upstream := m.st.Primary()
	if c := m.node.catchUp; c != nil && m.electing() {
		upstream = c.Donor
	}
	if p := m.peers.get(upstream); m.present(p) && p.status.Keys != 0 {
		return p.status.Keys
	}
	return m.st.CurrentSeed().Generation
}

func (m *Machine) onKeysDone(t *runningTask, e Done) {
	k := &m.keys
	switch {
	case e.Err != nil:
		k.retryAt = m.now + keysRetry
	case e.Result.Keys.Busy:
		k.retryAt = m.now + keysPoll
	default:
		if k.inData != e.Result.Keys.InData {
			m.status.expedite()
		}
		k.done, k.inData, k.nextAt = t.Keys, e.Result.Keys.InData, m.now+keysPoll
	}
}

// KeysResult is what a TaskKeys has found.
type KeysResult struct {
	InData uint64 // the generation of the passwords in the data; zero: not known
	Busy   bool   // Postgres is starting or stopping, so the certificate was not reloaded
}

// advanceKeysRequest proposes a request's step, and reports whether the request is answered.
func (m *Machine) advanceKeysRequest(o *keysRequest) bool {
	late := m.now > o.began+requestTimeout
	if m.st.KeyStep() == o.step.After {
		if late {
			m.answer(o.from, o.ID, unknown(msgUnconfirmed))
		} else {
			m.propose("rotate keys", cluster.Command{RotateKeys: &o.step})
		}
		return late
	}
	if o.index == 0 {
		o.index = m.applied
	}
	behind, absent := m.nodesWithOldKeys(o)
	primaryBehind := o.Finish && slices.Contains(slices.Concat(behind, absent), string(m.st.NameOf(m.st.Primary())))
	if (len(behind) > 0 || primaryBehind) && !late {
		return false
	}
	outcome, text := cluster.OutcomeDone, "the new CA is announced: "+keysNextStep
	switch {
	case primaryBehind:
		outcome, text = cluster.OutcomeUnknown, "the new keys are recorded, but the primary does not use them yet, and keeps trying: see its log"
	case o.Finish:
		text = "certificates, keys and the cluster's passwords are replaced: " + distributeCA + " again, so that it no longer trusts the old CA"
	}
	if rest := slices.Concat(behind, absent); len(rest) > 0 {
		slices.Sort(rest)
		text += ". Not applied yet, until it has caught up: " + strings.Join(rest, ", ")
	}
	m.answer(o.from, o.ID, outcome.Response(text))
	return true
}

// nodesWithOldKeys names the members that have not applied a request's step: those that soon will, and those that are
// down.
func (m *Machine) nodesWithOldKeys(o *keysRequest) (behind, absent []string) {
	generation := cluster.KeyGenerationAt(o.step.After + 1)
	for _, mb := range m.st.Members {
		s := &cluster.Status{Role: m.role(), RaftMatch: m.applied, Keys: m.keys.inData}
		if mb.Inc != m.opt.Self {
			s = nil
			if p := m.peers.get(mb.Inc); m.present(p) {
				s = p.status
			}
		}
		hasPasswords := o.Finish && !mb.Witness
		switch {
		case s == nil, hasPasswords && s.Role == cluster.RoleDown:
			absent = append(absent, string(mb.Name))
		case s.RaftMatch < o.index, hasPasswords && s.Keys < generation:
			behind = append(behind, string(mb.Name))
		}
	}
	return behind, absent
}

// addKeysStatus reports which passwords the data has, and reminds the operator of an unfinished rotation.
func (m *Machine) addKeysStatus(s *cluster.Status) {
	s.Keys = m.keys.inData
	if m.node.serving && m.st != nil && m.st.RotatingKeys() {
		s.Advice = append(s.Advice, "a key rotation is unfinished: "+keysNextStep)
	}
}
