// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/store"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/durable"
)

// This is the loop that every node runs for PGQUORUM_NOTIFY. It hands the node's view of the cluster to the decider,
// which does no I/O, and carries out the answer: it writes the ledger, the queue of messages in the replicated
// key-value store, or posts one message. The ledger is written only if its version is unchanged, so two nodes cannot
// overwrite each other. The node's memory has what the ledger may not know yet, such as the messages that were just
// delivered.

const (
	interval   = 2 * time.Second
	maxBackoff = 5 * time.Minute
)

// Store is the cluster's key-value store.
type Store interface {
	Get(key string) (store.Entry, error)
	Do(context.Context, cluster.StoreCommand) (store.Entry, error)
}

// Notifier is one node's part in reporting events. It asks the agent for nothing but a view.
type Notifier struct {
	Webhook *Webhook
	Cluster string // its name
	View    func() *view.View
	Store   Store
	File    string // keeps this node's memory across restarts
	Log     *slog.Logger

	decider      decider
	saved        string // the memory as last written to File
	sends, store backoff
}

// backoff spaces out the attempts at something that fails.
type backoff struct{ wait, until time.Duration }

func (b *backoff) fail(now, atLeast time.Duration) {
	b.wait = min(max(2*b.wait, interval, atLeast), maxBackoff)
	b.until = now + b.wait
}

// Run reports events until ctx is cancelled.
func (n *Notifier) Run(ctx context.Context) {
	n.load()
	n.Log.Info("notifications are on", "host", n.Webhook.url.Host)
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		for ctx.Err() == nil && n.step(ctx, time.Now()) {
		}
	}
}

// step acts on the present view, and reports whether that made progress.
func (n *Notifier) step(ctx context.Context, now time.Time) bool {
	defer n.save()
	v := n.View()
	m := moment{v, n.Cluster, now, api.Status(v)}
	stored, _ := n.Store.Get(ledgerKey) // a missing key has version zero
	d := n.decider.decide(m, stored)
	n.logDropped(d.expired)
	switch {
	case d.write != "" && m.Now >= n.store.until:
		return n.write(ctx, m.Now, d, stored.Version)
	case d.send != nil && m.Now >= n.sends.until:
		return n.send(ctx, m.Now, *d.send)
	}
	return false
}

func (n *Notifier) write(ctx context.Context, now time.Duration, d decision, version uint64) bool {
	_, err := n.Store.Do(ctx, cluster.StoreCommand{Key: ledgerKey, Value: d.write, If: &version})
	if errors.Is(err, store.ErrFull) {
		n.store.fail(now, 0)
		n.Log.Warn("notifications wait for space in the key-value store", "err", err)
		return false
	}
	if err != nil { // another node was faster, or the leader has changed: the next view decides again
		n.Log.Debug("notification ledger not written", "err", err)
		return false
	}
	n.store = backoff{}
	n.decider.written()
	n.logDropped(d.dropped)
	return true
}

func (n *Notifier) logDropped(all []Message) {
	for _, msg := range all {
		n.Log.Warn("notification dropped", "event", msg.Event, "id", msg.ID, "reason", "undelivered for a day, or the queue is full")
	}
}

func (n *Notifier) send(ctx context.Context, now time.Duration, msg Message) bool {
	log := n.Log.With("event", msg.Event, "id", msg.ID, "host", n.Webhook.url.Host)
	err := n.Webhook.send(ctx, msg)
	status, answered := errors.AsType[*statusError](err)
	switch {
	case err == nil:
		log.Info("notification sent")
	case answered && status.final():
		log.Warn("notification dropped", "err", err)
	case ctx.Err() != nil:
		return false
	default:
		var asked time.Duration
		if answered {
			asked = status.retryAfter
		}
		n.sends.fail(now, asked)
		log.Warn("notification not delivered", "err", err, "retry_in", n.sends.wait.String())
		return false
	}
	n.sends = backoff{}
	n.decider.memory.finish(msg)
	return true
}

func (n *Notifier) load() {
	text, err := os.ReadFile(n.File)
	if err == nil {
		err = json.Unmarshal(text, &n.decider.memory)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.decider.memory = memory{}
		n.Log.Warn("a notification may be repeated", "file", n.File, "err", err)
	}
	text, _ = json.Marshal(n.decider.memory) // it has only plain values
	n.saved = string(text)
}

// save writes the memory if it has changed. A full disk must not stop notifications, so a failure is only logged.
func (n *Notifier) save() {
	text, _ := json.Marshal(n.decider.memory)
	if string(text) == n.saved {
		return
	}
	n.saved = string(text)
	if err := durable.WriteFile(n.File, text); err != nil {
		n.Log.Warn("a notification may be repeated", "file", n.File, "err", err)
	}
}
