// SPDX-License-Identifier: Apache-2.0

package logqueue

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"
)

const (
	// A relayed program waits, or loses its lines, once this much is queued. Our own lines have as much again, so that no
	// flood of statements displaces them.
	relayedLimit = 256 << 10
	ownLimit     = 2 * relayedLimit
	maxPiece     = 32 << 10 // by which one write may exceed relayedLimit

	ownWait  = 20 * time.Millisecond // so that a line usually precedes the action it announces
	patience = time.Second           // a reader that takes longer for a full queue has stalled
	exitWait = 3 * patience          // for what is being written, and a full queue behind it
)

// Queue writes to a standard output and a standard error, in the order in which it got the text. It holds no memory and runs
// no goroutine while it is empty.
type Queue struct {
	mu             sync.Mutex
	stdout, stderr stream
	pending        []chunk
	size           int           // of pending, in bytes
	taken          chan struct{} // closed when pending is taken for writing; nil: nobody waits for that
	drained        chan struct{} // closed when all is written; nil while idle
	stalled        bool          // nobody waits for the reader until it is fast again
	unnoted        int           // dropped lines that the log does not mention yet
	dropped        Dropped
}

// Dropped counts the lines that were left out.
type Dropped struct {
	Total  uint64
	Recent uint64 // since the reader last caught up
}

type stream struct {
	out     io.Writer
	midLine bool // what was queued last has no newline at its end
}

type chunk struct {
	to   *stream
	text []byte
}

// New returns an empty Queue.
func New(stdout, stderr io.Writer) *Queue {
	return &Queue{stdout: stream{out: stdout}, stderr: stream{out: stderr}}
}

// Write queues whole lines of our own for the standard error. It never waits for room.
func (q *Queue) Write(lines []byte) (int, error) {
	q.mu.Lock()
	wasIdle := q.drained == nil
	if q.size < ownLimit {
		q.add(&q.stderr, lines)
	} else {
		q.drop(&q.stderr, lines)
	}
	q.mu.Unlock()
	if wasIdle {
		q.awaitDrained(ownWait)
	}
	return len(lines), nil
}

// Relays returns writers for the output of other programs, which may come faster than even a sound reader takes it. They wait
// for a reader that keeps up, and drop lines while it does not.
func (q *Queue) Relays() (stdout, stderr io.Writer) {
	return &relay{q: q, to: &q.stdout}, &relay{q: q, to: &q.stderr}
}

// Dropped returns the counts.
func (q *Queue) Dropped() Dropped {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.dropped
}

// Flush gives the reader some seconds for the last lines before an exit.
func (q *Queue) Flush() { q.awaitDrained(exitWait) }

type relay struct {
	q   *Queue
	to  *stream
	cut bool // a part of the present line was dropped; guarded by q.mu
}

func (r *relay) Write(text []byte) (int, error) {
	q := r.q
	q.mu.Lock()
	defer q.mu.Unlock()
	for piece := range slices.Chunk(text, maxPiece) {
		if !q.awaitRoom() {
			q.drop(r.to, piece)
			r.cut = !endsLine(piece)
			continue
		}
		if r.cut { // the rest of that line would pass for a line of its own
			_, after, ends := bytes.Cut(piece, newline)
			q.drop(r.to, piece[:len(piece)-len(after)])
			r.cut, piece = !ends, after
		}
		q.add(r.to, piece)
	}
	return len(text), nil
}

var newline = []byte{'\n'}

func endsLine(text []byte) bool { return bytes.HasSuffix(text, newline) }

// awaitRoom reports whether relayed text may be added. It releases the lock while it waits.
func (q *Queue) awaitRoom() bool {
	for q.size >= relayedLimit && !q.stalled {
		if q.taken == nil {
			q.taken = make(chan struct{})
		}
		taken := q.taken
		q.mu.Unlock()
		select {
		case <-taken:
		case <-time.After(patience):
		}
		q.mu.Lock()
		q.stalled = q.stalled || q.taken == taken
	}
	return q.size < relayedLimit
}

func (q *Queue) add(to *stream, text []byte) {
	if len(text) > 0 {
		q.noteDropped()
		q.push(to, text)
	}
}

// drop counts the lines that end in text. If the beginning of the first one is in the log, it is marked as cut short.
func (q *Queue) drop(from *stream, text []byte) {
	if from.midLine {
		q.push(from, []byte("...\n"))
	}
	lines := bytes.Count(text, newline)
	q.unnoted += lines
	q.dropped.Total += uint64(lines)
	q.dropped.Recent += uint64(lines)
	q.wake()
}

func (q *Queue) noteDropped() {
	if q.unnoted > 0 {
		q.push(&q.stderr, fmt.Appendf(nil, "pgquorum: %d lines are left out here, because the log was not read\n", q.unnoted))
		q.unnoted = 0
	}
}

func (q *Queue) push(to *stream, text []byte) {
	if len(q.pending) == 0 || q.pending[len(q.pending)-1].to != to {
		q.pending = append(q.pending, chunk{to: to})
	}
	last := &q.pending[len(q.pending)-1]
	last.text = append(last.text, text...)
	q.size += len(text)
	to.midLine = !endsLine(text)
	q.wake()
}

func (q *Queue) wake() {
	if q.drained == nil {
		q.drained = make(chan struct{})
		go q.drain()
	}
}

func (q *Queue) drain() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.noteDropped(); len(q.pending) > 0; q.noteDropped() {
		batch, began := q.take(), time.Now()
		q.mu.Unlock()
		for _, c := range batch {
			_, _ = c.to.out.Write(c.text) // nowhere to report an error
		}
		q.mu.Lock()
		q.stalled = q.stalled && time.Since(began) >= patience
	}
	close(q.drained)
	q.drained, q.stalled, q.dropped.Recent = nil, false, 0
}

// take empties the queue, and wakes those who wait for room.
func (q *Queue) take() []chunk {
	batch := q.pending
	q.pending, q.size = nil, 0
	if q.taken != nil {
		close(q.taken)
		q.taken = nil
	}
	return batch
}

func (q *Queue) awaitDrained(most time.Duration) {
	q.mu.Lock()
	drained := q.drained
	q.mu.Unlock()
	if drained != nil {
		select {
		case <-drained:
		case <-time.After(most):
		}
	}
}
