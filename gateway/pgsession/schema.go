// SPDX-License-Identifier: Apache-2.0

package pgsession

import "slices"

// The gateway adds a "probe" to writes: a statement by which it can find their commits after a failover. Whether that
// is harmless depends on the database, where an audit trigger, for example, could store the probe's text. The "catalog"
// is the gateway's summary of the database's code. This file finds the statements that may outdate it in that respect.
// From such a statement until the end of its transaction, the catalog is not relied on for probes.

// schemaWatch is whether a session's catalog can decide about probes (PROTOCOL 17.7). Everything else that a catalog decides can
// wait for one that is read afterwards, but a probe that was stored stays.
type schemaWatch struct {
	current bool // see UseCurrentCatalog
	changes bool // a statement may outdate the catalog, and has yet to run or to commit
}

// UseCurrentCatalog is called before Forward. c is the database's catalog if that is not known or likely to be outdated, or else nil.
func (s *Session) UseCurrentCatalog(c *Catalog) {
	if c != nil && c != s.routines.catalog {
		s.UseCatalog(c)
	}
	s.schema.current = c != nil
}

func (s *Session) knowsSchema() bool { return s.schema.current && !s.schema.changes }

// ChangesSchema reports whether the open transaction may outdate the catalog in what decides about probes.
func (s *Session) ChangesSchema() bool { return s.schema.changes && s.InTransaction() }

// AwaitsCatalog reports whether a client's messages have a write that gets no probe without a current catalog.
func (s *Session) AwaitsCatalog(next []byte) bool {
	runs := countMessages(next, "QB") > 0
	return s.Traces() && s.Idle() && runs && s.hasAutocommitWrite(next)
}

// noteDefinition tracks a query string that may define objects. Most tables and indexes change nothing for probes, and some
// applications create them all the time.
func (s *Session) noteDefinition(sql []byte) {
	text := borrow(sql)
	if !definesObjects(text) {
		return
	}
	s.noteDefinedCode(text)
	c := s.routines.catalog
	// Hazards are flags for what code may do. These say that it reads the text of running statements, and so a probe.
	reads := c.textHazards(text)
	s.routines.hazards |= reads // the catalog does not follow temporary objects
	if !s.schema.current {      // it may use a routine that is too new to be judged
		s.schema.changes = s.schema.changes || !hasWord(text, "temp", "temporary")
		return
	}
	usesReader := reads != 0 || slices.ContainsFunc(callsIn(sql), func(h nameHash) bool { return c.byName[h] != nil && c.byName[h].has(readsText) })
	addsCode := hasWord(text, "function", "procedure", "trigger", "extension")
	// The database's first unlogged table matters, because a probe that writes WAL would make its commits wait.
	addsUnlogged := hasWord(text, "unlogged") && !c.implicit.has(writesUnlogged)
	s.schema.changes = s.schema.changes || usesReader || addsCode || addsUnlogged
}

// installsReader reports whether a routine may create a trigger that reads the text of statements, where none has so far.
func (c *Catalog) installsReader(name nameHash) bool {
	e := c.byName[name]
	return e != nil && e.has(createsTrigger) && e.has(readsText&^c.implicit.hazards)
}

// definesObjects reports whether a query string has CREATE or ALTER as a command, or in a DO block.
func definesObjects(sql string) bool {
	if !hasWord(sql, "create", "alter") {
		return false
	}
	parts, ok := splitStatements(sql)
	for _, p := range parts {
		var buffer wordBuffer
		if command, _ := buffer.cut(skipComments(p.bare)); slices.Contains([]string{"create", "alter", "do"}, string(command)) {
			return true
		}
	}
	return !ok
}

// finishBatch follows a change past the last outstanding batch, which has left the transaction in this status.
func (w *schemaWatch) finishBatch(bt *batch, status byte) {
	onlyPrepared := !bt.ran && !bt.failed
	w.changes = w.changes && (status != txIdle || onlyPrepared)
}
