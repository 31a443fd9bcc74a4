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
	"github.com/pgquorum/pgquorum/internal/poll"
)

// A write to the key-value store is a command in the raft log, and raft does not answer a proposal. So each command
// carries an id, and its request waits until this node applies the command with that id. If that does not happen in
// time, the command may be lost or only late. It is not proposed again, because it might then be applied twice
// (PROTOCOL 18.5).

// Rate limits, so that a flood of requests cannot delay an election or a lease renewal.
const (
	maxInFlight     = 8                     // proposed requests without a result
	minSlotTime     = 10 * time.Millisecond // a request holds its slot at least this long,
	slotTimePerByte = time.Microsecond      // plus this for each byte of its value
	maxWaiters      = 256                   // requests that wait for a slot
	requestTimeout  = 5 * time.Second
	pollInterval    = 100 * time.Millisecond // minimum interval between scans, for watchers and for expiry
)

// Errors of a request that has no result.
var (
	ErrRefused = errors.New("nothing was done") // may succeed later
	ErrBusy    = fmt.Errorf("too many requests at once: %w", ErrRefused)
	ErrInDoubt = errors.New("the outcome is not known yet: the request may have been applied, or may still be")
)

// InvalidError rejects a request that can never succeed.
type InvalidError string

func (e InvalidError) Error() string { return string(e) }

// Service serves the key-value requests of one node.
type Service struct {
	*Store

	Propose func(cluster.StoreCommand) error // hands a command to raft, which may lose it
	Closed  func() string                    // why requests are refused now; empty: they are not
	Leads   func() bool                      // this node is the raft leader

	mu      sync.Mutex
	lastID  uint64
	pending map[uint64]chan outcome // by the id of a command
	waiters int                     // the requests that wait for a slot
	slots   chan struct{}           // a semaphore of maxInFlight
	ended   chan struct{}           // closed when Run has ended
}

type outcome struct {
	entry Entry
	err   error
}

// NewService returns a service whose request ids follow id. id must be random, so that a result for another node, or for
// an earlier boot, matches none of them.
func NewService(s *Store, id uint64) *Service {
	return &Service{Store: s, lastID: id, pending: map[uint64]chan outcome{}, slots: make(chan struct{}, maxInFlight), ended: make(chan struct{})}
}

// Do proposes a command and returns the result of Store.Apply. It never retries: if the result is unknown, it returns
// ErrInDoubt.
func (d *Service) Do(ctx context.Context, c cluster.StoreCommand) (Entry, error) {
	if why := invalidReason(c); why != "" {
		return Entry{}, InvalidError(why)
	}
	if err := d.acquireSlot(ctx); err != nil {
		return Entry{}, err
	}
	free := time.Now().Add(minSlotTime + slotTimePerByte*time.Duration(len(c.Value)))
	defer func() { // the slot is held until the result, even if the client has disconnected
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
	return Entry{}, ErrInDoubt
}

// acquireSlot waits for one of the maxInFlight slots.
func (d *Service) acquireSlot(ctx context.Context) error {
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

// Applied delivers the result of an applied command. It never blocks.
func (d *Service) Applied(c cluster.StoreCommand, e Entry, err error) {
	d.mu.Lock()
	ch := d.pending[c.ID]
	delete(d.pending, c.ID)
	d.mu.Unlock()
	if ch != nil {
		ch <- outcome{e, err}
	}
}

// ReadBarrier returns once this node has applied everything that was committed before the call. A read after it is
// linearizable.
func (d *Service) ReadBarrier(ctx context.Context) error {
	_, err := d.Do(ctx, cluster.StoreCommand{})
	return err
}

// Watch reports every key with a prefix, and then every change, until ctx ends or the node stops. Rapid changes of one
// key are coalesced.
func (d *Service) Watch(ctx context.Context, prefix string, notify func(Entry) error) error {
	known := map[string]uint64{}
	for {
		changed := d.Changed() // before the scan, so that no change is missed
		gone := maps.Clone(known)
		for _, e := range d.List(prefix) {
			delete(gone, e.Key)
			if known[e.Key] == e.Version {
				continue
			}
			known[e.Key] = e.Version
			if err := notify(e); err != nil {
				return err
			}
		}
		for key := range gone {
			delete(known, key)
			if err := notify(Entry{Key: key}); err != nil {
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
		poll.Sleep(ctx, pollInterval) // bounds the CPU time spent on scans under a flood
	}
}
