// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/pgquorum/pgquorum/cluster"
)

// Bounds of what a node does for the store at a time, so that no flood delays an election or a lease.
const (
	maxInFlight     = 8                     // requests that raft has been given, and that have no outcome yet
	minSlotTime     = 10 * time.Millisecond // how long a request keeps its place at least
	slotTimePerByte = time.Microsecond      // and longer for each byte of its value
	maxWaiters      = 256                   // requests that wait for a place
	requestTimeout  = 5 * time.Second
	pollInterval    = 100 * time.Millisecond // how often keys are looked at, for watchers and for expiry
)

// Why a request has no outcome.
var (
	ErrRefused = errors.New("nothing was done") // as things are now
	ErrBusy    = fmt.Errorf("too many requests at once: %w", ErrRefused)
	ErrDoubt   = errors.New("there is no outcome yet: it may have been done, or may still be")
)

// InvalidError refuses a request that is never possible.
type InvalidError string

func (e InvalidError) Error() string { return string(e) }

// Desk takes requests for the store on one node.
type Desk struct {
	*Store

	Propose func(cluster.StoreCommand) error // hands a command to raft, which may lose it
	Closed  func() string                    // why there can be no request now; empty: there can
	Leads   func() bool                      // raft's leader is this node

	mu      sync.Mutex
	lastID  uint64
	pending map[uint64]chan outcome
	waiters int
	slots   chan struct{}
	ended   chan struct{} // closed when Run has ended
}

type outcome struct {
	entry Entry
	err   error
}

// NewDesk makes a desk. Its requests have ids from after id on, which must be random: an answer to another node, or to an earlier boot,
// must end none of them.
func NewDesk(s *Store, id uint64) *Desk {
	return &Desk{Store: s, lastID: id, pending: map[uint64]chan outcome{}, slots: make(chan struct{}, maxInFlight), ended: make(chan struct{})}
}

// Do has a command carried out, and returns what Store.Apply does. It is given to raft once and never repeated: what is in doubt is said to
// be.
func (d *Desk) Do(ctx context.Context, c cluster.StoreCommand) (Entry, error) {
	if why := invalidReason(c); why != "" {
		return Entry{}, InvalidError(why)
	}
	if err := d.acquireSlot(ctx); err != nil {
		return Entry{}, err
	}
	free := time.Now().Add(minSlotTime + slotTimePerByte*time.Duration(len(c.Value)))
	defer func() { // also a client who is gone has held it until the outcome
		time.AfterFunc(time.Until(free), func() { <-d.slots })
	}()
	if why := d.Closed(); why != "" {
		return Entry{}, fmt.Errorf("%s: %w", why, ErrRefused)
	}
	ch := make(chan outcome, 1)
	d.mu.Lock()
	d.lastID++
	c.ID = d.lastID
	d.pending[c.ID] = ch
	d.mu.Unlock()
	defer func() {
		d.mu.Lock()
		delete(d.pending, c.ID)
		d.mu.Unlock()
	}()
	if err := d.Propose(c); err != nil {
		return Entry{}, fmt.Errorf("%w: %w", err, ErrRefused)
	}
	select {
	case o := <-ch:
		return o.entry, o.err
	case <-d.ended:
	case <-time.After(requestTimeout):
	}
	return Entry{}, ErrDoubt
}

// acquireSlot waits for a place.
func (d *Desk) acquireSlot(ctx context.Context) error {
	d.mu.Lock()
	full := d.waiters >= maxWaiters
	if !full {
		d.waiters++
	}
	d.mu.Unlock()
	if full {
		return ErrBusy
	}
	defer func() {
		d.mu.Lock()
		d.waiters--
		d.mu.Unlock()
	}()
	select {
	case d.slots <- struct{}{}:
		return nil
	case <-time.After(requestTimeout):
	case <-ctx.Done():
	}
	return ErrBusy
}

func invalidReason(c cluster.StoreCommand) string {
	switch {
	case c.Key == "" && c != (cluster.StoreCommand{}):
		return "a key has at least one character"
	case len(c.Key) > MaxKey:
		return fmt.Sprintf("a key has at most %d bytes", MaxKey)
	case len(c.Value) > MaxValue:
		return fmt.Sprintf("a value has at most %d bytes", MaxValue)
	case !utf8.ValidString(c.Key), !utf8.ValidString(c.Value), strings.ContainsRune(c.Key+c.Value, 0):
		return "keys and values are text in UTF-8, without zero bytes"
	case c.TTLMS < 0, c.TTLMS > MaxTTL.Milliseconds():
		return "a key lives for ten years at most"
	}
	return ""
}

// Applied takes the outcome of a command of the log. It never blocks.
func (d *Desk) Applied(c cluster.StoreCommand, e Entry, err error) {
	d.mu.Lock()
	ch := d.pending[c.ID]
	delete(d.pending, c.ID)
	d.mu.Unlock()
	if ch != nil {
		ch <- outcome{e, err}
	}
}

// Current returns when this node knows everything that was done before the call. What it reads then is linearizable.
func (d *Desk) Current(ctx context.Context) error {
	_, err := d.Do(ctx, cluster.StoreCommand{})
	return err
}

// Watch tells of every key that begins with a prefix, and then of every change, until ctx or the node ends. Of quick changes of one key, it tells
// only the last.
func (d *Desk) Watch(ctx context.Context, prefix string, tell func(Entry) error) error {
	known := map[string]uint64{}
	for {
		changed := d.Changed() // before the look, so that none is missed
		gone := maps.Clone(known)
		for _, e := range d.List(prefix) {
			delete(gone, e.Key)
			if known[e.Key] == e.Version {
				continue
			}
			known[e.Key] = e.Version
			if err := tell(e); err != nil {
				return err
			}
		}
		for key := range gone {
			delete(known, key)
			if err := tell(Entry{Key: key}); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-d.ended:
			return nil
		case <-changed:
		}
		sleep(ctx, pollInterval) // a flood must not keep this node busy with looking
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
