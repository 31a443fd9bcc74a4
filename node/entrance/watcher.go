// SPDX-License-Identifier: Apache-2.0

package entrance

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/durable"
)

// Clients reach the primary through gateways, so a missing or unreachable gateway is an outage that no node would
// notice by itself. This loop keeps the Roster, the gateways that have had a link to this node, on the volume. It
// connects to their ports for clients, and reports the problems that follow from both.

const (
	rosterFile  = "gateways.json"
	interval    = 5 * time.Second
	dialTimeout = 3 * time.Second
)

// Watcher keeps a node's Roster, and reports its problems.
type Watcher struct {
	StateDir string
	Expected bool // see Situation
	Linked   func() []view.Gateway
	Serves   func(context.Context) bool
	Absent   func() []cluster.NodeName
	Machines func() map[string]cluster.Member
	After    func(time.Duration) <-chan time.Time
	// Redundant is whether the cluster can lose any one node.
	Redundant func() bool
	// Report is called whenever the problems change.
	Report func(cluster.Problems)

	roster          Roster
	saved           []byte
	servingSince    time.Time
	withoutOwnSince time.Time
	reported        cluster.Problems
}

// Forget deletes the roster of a node that no longer accepts gateways. They were then removed on purpose.
func Forget(stateDir string) error { return durable.Remove(filepath.Join(stateDir, rosterFile)) }

// Run watches until ctx is done.
func (w *Watcher) Run(ctx context.Context) {
	w.load()
	due := w.After(interval)
	for {
		select {
		case <-ctx.Done():
			return
		case <-due:
			due = w.After(interval) // before the step, whose dials must not delay the next one
			w.step(ctx, time.Now())
		}
	}
}

func (w *Watcher) step(ctx context.Context, now time.Time) {
	w.servingSince = cmp.Or(w.servingSince, now)
	if !w.Serves(ctx) {
		w.servingSince = time.Time{}
	}
	w.roster.Observe(now, w.Linked())
	w.tryPorts(ctx, now)
	w.save()
	machines := w.Machines()
	w.withoutOwnSince = cmp.Or(w.withoutOwnSince, now)
	if !w.missesOwn(now, machines) {
		w.withoutOwnSince = time.Time{}
	}
	problems := w.roster.Problems(Situation{
		Now: now, ServingSince: w.servingSince, Expected: w.Expected, WithoutOwnSince: w.withoutOwnSince, Absent: w.Absent(), Machines: machines,
	})
	if !slices.Equal(problems, w.reported) {
		w.reported = problems
		w.Report(slices.Clone(problems))
	}
}

// missesOwn reports whether this machine's gateway should be linked, and is not. deploy starts a machine's first gateway only when
// the cluster is redundant, which takes as long as the slowest clone.
func (w *Watcher) missesOwn(now time.Time, machines map[string]cluster.Member) bool {
	own := w.roster.own(machines)
	if !w.Expected || slices.ContainsFunc(own, func(e Entry) bool { return !e.isGone() }) {
		return false
	}
	isOverdue := now.Sub(w.withoutOwnSince) >= patience // the loss of a node does not end the problem
	return len(own) > 0 || isOverdue || w.Redundant()
}

// tryPorts connects to each gateway as a client would, unless clients have just done so. A gateway ignores a connection that
// sends nothing.
func (w *Watcher) tryPorts(ctx context.Context, now time.Time) {
	var dials sync.WaitGroup
	for i := range w.roster.Entries {
		e := &w.roster.Entries[i]
		isPrimary := !w.servingSince.IsZero()
		isNew := !e.Reached && now.Sub(e.Came) < sameStart // nobody keeps knocking at a port that was never open
		isDue := isNew || (e.Reached && isPrimary && !e.isProven)
		if e.isGone() || e.path.Port == 0 || !isDue {
			e.portError = ""
			continue
		}
		dials.Go(func() {
			dialer := net.Dialer{Timeout: dialTimeout}
			c, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(e.Address, strconv.Itoa(e.path.Port)))
			if err == nil {
				_ = c.Close()
			}
			e.recordPort(now, err)
		})
	}
	dials.Wait()
}

// load reads the roster. Without a usable file, the gateways are learnt again.
func (w *Watcher) load() {
	w.saved, _ = os.ReadFile(filepath.Join(w.StateDir, rosterFile))
	if json.Unmarshal(w.saved, &w.roster) != nil {
		w.roster = Roster{}
	}
}

// save stores the roster if it has changed. After a failure, as on a full disk, the next step tries again.
func (w *Watcher) save() {
	text, err := json.Marshal(w.roster)
	if err != nil || bytes.Equal(text, w.saved) {
		return
	}
	if durable.WriteFile(filepath.Join(w.StateDir, rosterFile), text) == nil {
		w.saved = text
	}
}
