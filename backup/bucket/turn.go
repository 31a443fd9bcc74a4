// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"context"
	"io"
	"sync"
)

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

// hold returns a request body that keeps back its last byte until the turn has come. A server stores no object before it
// has the whole body, so all that remains to be done in sequence is one round trip.
func (t *Turn) hold(ctx context.Context, payload []byte) io.Reader {
	if t == nil || len(payload) == 0 {
		return bytes.NewReader(payload)
	}
	last := bytes.NewReader(payload[len(payload)-1:])
	return io.MultiReader(bytes.NewReader(payload[:len(payload)-1]), readFunc(func(p []byte) (int, error) {
		if err := t.Wait(ctx); err != nil {
			return 0, err
		}
		return last.Read(p)
	}))
}
