// SPDX-License-Identifier: Apache-2.0

package model

import (
	"unsafe"

	"github.com/pgquorum/pgquorum/cluster"
)

// These bounds are the size of a state in memory. The bounds of a World are smaller.
const (
	maxNodes = 5
	maxWAL   = 8 // records on one node
	maxChain = 6 // committed entries that some node has not applied yet
	maxGens  = 3 // incarnations of one container
)

// id identifies an incarnation: the number of the container, plus maxNodes for each volume that it has lost. The product's
// Incarnation is id+1.
type id uint8

// set is a set of ids.
type set uint16

func (i id) inc() cluster.Incarnation { return cluster.Incarnation(i) + 1 }
func idOf(inc cluster.Incarnation) id { return id(inc - 1) }
func (i id) slot() int                { return int(i) % maxNodes }
func (i id) set() set                 { return 1 << i }
func (s set) has(i id) bool           { return s&(1<<i) != 0 }
func (s set) each(f func(id)) {
	for i := id(0); s != 0; i, s = i+1, s>>1 {
		if s&1 != 0 {
			f(i)
		}
	}
}

func (s set) count() int {
	n := 0
	for ; s != 0; s &= s - 1 {
		n++
	}
	return n
}

func setOf(incs []cluster.Incarnation) set {
	var s set
	for _, inc := range incs {
		s |= idOf(inc).set()
	}
	return s
}

// record is one record of WAL: its timeline, and the epoch whose primary wrote it. An epoch has only one primary, which never
// writes on after it has lost what it had flushed. So two records with the same value at the same place have the same content.
type record uint8

func newRecord(t cluster.Timeline, e cluster.Epoch) record { return record(t)<<4 | record(e) }
func (r record) timeline() uint8                           { return uint8(r >> 4) }

// The modes of a Postgres.
const (
	pgDown      = 0
	pgRecovery  = 1
	pgReadWrite = 2
)

// node is one container. All fields that are not marked durable are zero while the node is down. The struct has no padding,
// because its bytes are hashed.
type node struct {
	list            set // as primary: the standbys that it lists as synchronous
	grants          set // as primary: the voters whose grant it holds
	oldGrants       set // as primary: grants from before the voters changed (4.6.a)
	forgottenGrants set // as primary: grants that their voters have forgotten; only mutants do that

	up            uint8
	gen           uint8 // durable: how many volumes the container has lost
	boot          uint8 // durable
	applied       uint8 // the last entry that it has applied, as an index into the chain
	promise       uint8 // durable
	pg            uint8
	gate          uint8 // clients are let in
	upstream      uint8 // the upstream in its upstream file: a container's number + 1; zero: the file is parked
	upstreamEpoch uint8 // the epoch for which that upstream was set
	n             uint8 // durable: how many records are on disk
	floorTL       uint8 // durable (8.4)
	floorN        uint8 // durable
	k             uint8 // as primary: how many acknowledgements a commit waits for
	barrier       uint8 // as primary: the records that must be acknowledged under the list before a change is settled
	restored      uint8 // as primary: the records that were there when recovery ended (R of 5.7.c)
	flushed       uint8 // as primary: the containers that have sent Flushed
	deadID        uint8 // the incarnation whose death it has evidence of, + 1
	deadBoot      uint8 // the boot that died
	repE          uint8 // the election for which it has reported; the report may arrive after the node has died
	repTL         uint8
	repN          uint8
	repFlags      uint8
	ack           [maxNodes]uint8 // as primary: how many records each container has acknowledged
	wal           [maxWAL]record  // durable
	suspended     uint8           // its Postgres is stopped for lack of a lease (4.5.a)
	spare         uint8           // a gateway's session that the gate does not end (16.28)
	confirmed     uint8           // its report that it serves may reach that gateway, however late; outlasts a crash
	shutDown      uint8           // durable: the control file shows a clean shutdown of a primary
	rebooted      uint8           // durable: its host has rebooted since it last ran read-write
	stopping      uint8           // it has announced its stop; the others remember that until it starts again
	_             uint8           // keeps the size even, which the compiler would do by padding
}

const (
	repKnown  = 1
	repKilled = 2
)

func (n *node) position() cluster.Position {
	if n.n == 0 {
		return cluster.Position{}
	}
	return cluster.Position{Timeline: cluster.Timeline(n.wal[n.n-1].timeline()), LSN: cluster.LSN(n.n)}
}

func (n *node) floor() cluster.Position {
	return cluster.Position{Timeline: cluster.Timeline(n.floorTL), LSN: cluster.LSN(n.floorN)}
}

// holds reports whether the first count records of history are on the node's disk.
func (n *node) holds(history *[maxWAL]record, count uint8) bool {
	return n.n >= count && samePrefix(&n.wal, history, count)
}

func samePrefix(a, b *[maxWAL]record, n uint8) bool {
	for i := range n {
		if a[i] != b[i] {
			return false
		}
	}
	return true
}

// stop ends Postgres, and with it everything that only a primary has.
func (n *node) stop() {
	n.pg, n.gate, n.list, n.k, n.barrier, n.restored, n.flushed, n.ack = pgDown, 0, 0, 0, 0, 0, 0, [maxNodes]uint8{}
	n.suspended, n.spare = 0, spareNone
}

// die ends PID 1. Everything that is not durable is lost.
func (n *node) die() {
	n.stop()
	n.up, n.applied, n.upstream, n.upstreamEpoch, n.grants, n.oldGrants, n.forgottenGrants, n.deadID, n.deadBoot = 0, 0, 0, 0, 0, 0, 0, 0, 0
}

// budget is how often each event may still happen.
type budget struct{ crashes, writes, changes, reverts, wipes, conf, rollbacks uint8 }

// state is a whole cluster at one moment.
type state struct {
	chain      [maxChain]uint16 // the replicated states that some node still has, oldest first, as numbers in the stateCache
	length     uint8            // of chain
	ackN       uint8            // how many records of observed were acknowledged
	observedN  uint8            // the length of observed
	electedN   uint8            // the length of electedWAL
	observed   [maxWAL]record   // the records that clients know
	electedWAL [maxWAL]record   // the WAL of the last elected primary at its election
	left       budget
	bad        violation
	nodes      [maxNodes]node
}

const (
	headSize  = unsafe.Offsetof(state{}.nodes)
	chainSize = unsafe.Sizeof([maxChain]uint16{})
	nodeSize  = int(unsafe.Sizeof(node{}))
)

func (n *node) bytes() []byte { return unsafe.Slice((*byte)(unsafe.Pointer(n)), nodeSize) }

// bytes are the memory of the state, without the nodes that the world does not have.
func (s *state) bytes(nodes int) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(s)), headSize+uintptr(nodes)*unsafe.Sizeof(node{}))
}

func (s *state) head() uint16 { return s.chain[s.length-1] }

func (s *state) id(i int) id { return id(i + maxNodes*int(s.nodes[i].gen)) }

// at is the container that has incarnation i now; -1: none has.
func (s *state) at(i id) int {
	if n := i.slot(); s.id(n) == i {
		return n
	}
	return -1
}
