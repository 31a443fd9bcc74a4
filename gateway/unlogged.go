// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"errors"
)

// A crash, or a change of primary without their copy, empties unlogged tables, and restarts unlogged sequences. A single server ends its
// sessions then, so none mistakes an emptied table for the one that it has filled or read. A kept session must end too
// (PROTOCOL 16.13.a). Its statements do not show whether it has used such a table, as through a view or a trigger, so
// one in its database is enough.

var errUnloggedEmptied = errors.New("it used a database with unlogged tables or sequences, which may have been reset")

// unloggedData identifies the contents of a primary's unlogged relations. The zero value is that of a standby, which
// refuses to read them.
type unloggedData struct {
	ofPrimary bool
	id        uint64 // see view.Service.UnloggedID; zero: the node has not said
}

// mayLack reports whether a session could read these contents, and miss rows of the earlier ones.
func (d unloggedData) mayLack(earlier unloggedData) bool {
	areTheSame := d == earlier && d.id != 0
	return d.ofPrimary && earlier.ofPrimary && !areTheSame
}

// unloggedDataAt returns what a server's node reports now. The Target could be from before a restart: it is chosen before
// the connection is made, and only then does the node confirm that it serves.
func (g *Gateway) unloggedDataAt(to Target) unloggedData {
	if to.reads {
		return unloggedData{}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	d := unloggedData{ofPrimary: true}
	if node := g.m.nodes[to.Node]; node != nil {
		d.id = node.service.UnloggedID
	}
	return d
}

// checkUnlogged fails if the session may rely on unlogged rows that a new server lacks. It follows checkResume, which has
// given the session a catalog from after its last statement. The caller does not hold the session's lock.
func (w *routineWatch) checkUnlogged(to Target) error {
	next := w.cs.g.unloggedDataAt(to)
	w.cs.mu.Lock()
	defer w.cs.mu.Unlock()
	if w.cs.state.MayUseUnlogged() && next.mayLack(w.unlogged) {
		return errUnloggedEmptied
	}
	if next.ofPrimary { // a reader may come back from a standby
		w.unlogged = next
	}
	return nil
}
