// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"time"
)

// WAL segments are uploaded in parallel for speed, but must appear in order: after a crash, a later segment without an
// earlier one would be a gap. So each upload does most of its work at once, and waits only with its last step.

// Turn is a place in a sequence of concurrent Puts, whose objects appear in that order. A nil Turn waits for nothing.
// The caller must cancel the later Puts if one fails.
type Turn struct {
	before <-chan struct{}
	done   chan struct{}
	once   sync.Once
}

// Next returns the turn after t, or the first one if t is nil.
func (t *Turn) Next() *Turn {
	next := &Turn{done: make(chan struct{})}
	if t != nil {
		next.before = t.done
	}
	return next
}

// Wait returns nil once the objects of all earlier turns exist.
func (t *Turn) Wait(ctx context.Context) error {
	if t == nil || t.before == nil {
		return nil
	}
	select {
	case <-t.before:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Done says that the object exists. Call it after Wait; more than once does no harm.
func (t *Turn) Done() {
	if t != nil {
		t.once.Do(func() { close(t.done) })
	}
}

const (
	// holdLimit ends a request that waits for its turn. A server that takes one upload at a time may be reading it, and so
	// keep the earlier one out.
	holdLimit = 2 * time.Second
	// holdPause is how long requests then begin only in their turn.
	holdPause = 10 * time.Minute
)

var errHeldTooLong = errors.New("an earlier object is still being written")

// bodyInTurn returns a request body that keeps back its last byte until the turn has come. A server stores no object before
// it has the whole body, so all that remains to be done in sequence is one round trip.
func (s *s3Bucket) bodyInTurn(ctx context.Context, t *Turn, payload []byte) (io.Reader, error) {
	if at := s.heldTooLongAt.Load(); t == nil || len(payload) == 0 || (at != nil && time.Since(*at) < holdPause) {
		return bytes.NewReader(payload), t.Wait(ctx)
	}
	last := bytes.NewReader(payload[len(payload)-1:])
	return io.MultiReader(bytes.NewReader(payload[:len(payload)-1]), readFunc(func(p []byte) (int, error) {
		held, cancel := context.WithTimeoutCause(ctx, holdLimit, errHeldTooLong)
		defer cancel()
		if err := t.Wait(held); err != nil {
			if errors.Is(err, errHeldTooLong) { // the request is retried
				s.heldTooLongAt.Store(new(time.Now()))
			}
			return 0, err
		}
		return last.Read(p)
	})), nil
}
