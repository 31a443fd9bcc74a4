// SPDX-License-Identifier: Apache-2.0

package entrance

// To report that a gateway is gone, a node has to remember which ones there were. A gateway is linked while it has a
// connection to this node.
//
// Nobody tells the cluster that a gateway was renamed or removed, and a recreated container usually has a new name or address.
// So the roster counts: a new gateway takes the place of one that is gone, or that goes soon afterwards, as in an update that
// starts the new container first. One that nothing replaces is forgotten after a while.

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
)

const (
	// Gateways that come within sameStart of each other were started together, and neither replaces the other.
	sameStart = time.Minute
	// overlap is how long a new gateway may run beside the one that it replaces.
	overlap = 10 * time.Minute
	// A gateway is forgotten after it has been gone this long. The last one takes longer, because no client works without it.
	forgetOne  = time.Hour
	forgetLast = 24 * time.Hour

	maxEntries = 64 // whoever has the gateways' key can make up any number
)

// Roster is the gateways that a node has known. Its JSON is kept across restarts.
type Roster struct {
	Entries []Entry `json:"gateways"`
}

// Entry is one gateway.
type Entry struct {
	Name    string    `json:"name"`
	Address string    `json:"address"`
	Came    time.Time `json:"came"`
	Gone    time.Time `json:"gone,omitzero"` // zero: it is linked
	// Replaces is whether it has taken another's place. Each gateway does that only once.
	Replaces bool `json:"replaces,omitempty"`
	// Reached is whether this node has ever connected to its port for clients. Otherwise a failure means nothing: the
	// gateway may be behind NAT, or open to its own machine alone.
	Reached bool `json:"reached,omitempty"`

	hasMachine bool             // it has reported one
	path       view.GatewayPath // as last reported
	isProven   bool             // clients have logged in between its last two reports
	portError  string           // of this node's last attempt to connect
	portFailed time.Time        // the first of those that have failed in a row
}

func (e Entry) isGone() bool { return !e.Gone.IsZero() }

func (e Entry) is(g view.Gateway) bool { return e.Name == g.Name && e.Address == g.Address }

// Observe records which gateways are linked.
func (r *Roster) Observe(now time.Time, linked []view.Gateway) {
	for i := range r.Entries {
		e := &r.Entries[i]
		at := slices.IndexFunc(linked, e.is)
		if at < 0 {
			e.Gone = cmp.Or(e.Gone, now)
			continue
		}
		e.isProven = linked[at].Path.Logins > e.path.Logins
		e.Gone, e.path, e.hasMachine = time.Time{}, linked[at].Path, linked[at].Machine != ""
	}
	for _, g := range linked {
		isKnown := slices.ContainsFunc(r.Entries, func(e Entry) bool { return e.is(g) })
		if !isKnown && len(r.Entries) < maxEntries {
			r.Entries = append(r.Entries, Entry{Name: g.Name, Address: g.Address, Came: now, path: g.Path})
		}
	}
	r.forget(now, len(linked) > 0)
}

func (r *Roster) forget(now time.Time, someAreLinked bool) {
	limit := forgetLast
	if someAreLinked {
		limit = forgetOne
	}
	for i := 0; i < len(r.Entries); i++ {
		e := r.Entries[i]
		if !e.isGone() {
			continue
		}
		successor := slices.IndexFunc(r.Entries, e.isReplacedBy)
		if successor >= 0 {
			r.Entries[successor].Replaces = true
		}
		if successor >= 0 || slices.ContainsFunc(r.Entries, e.livesOnIn) || now.Sub(e.Gone) > limit {
			r.Entries = slices.Delete(r.Entries, i, i+1)
			i--
		}
	}
}

// livesOnIn reports whether another gateway runs under this one's name, as when a machine was replaced, and the old one has
// come back for a while. Only the names in a spread project are known to be unique.
func (e Entry) livesOnIn(other Entry) bool {
	return !other.isGone() && other.hasMachine && other.Name == e.Name
}

func (e Entry) isReplacedBy(other Entry) bool {
	cameAfterwards := !other.Came.Before(e.Gone)
	cameJustBefore := other.Came.Sub(e.Came) > sameStart && e.Gone.Sub(other.Came) < overlap
	return !other.isGone() && !other.Replaces && (cameAfterwards || cameJustBefore)
}

// recordPort takes the result of an attempt to connect to the gateway's port for clients.
func (e *Entry) recordPort(began time.Time, err error) {
	if err == nil {
		e.Reached, e.portError = true, ""
		return
	}
	if e.portError == "" {
		e.portFailed = began
	}
	e.portError = err.Error()
}
