// SPDX-License-Identifier: Apache-2.0

package indexcheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"

	"github.com/pgquorum/pgquorum/pgctl/upgrade/versions"
)

// Some extensions do not write their indexes to the WAL. A standby then has such an index in its catalog, but not its
// content, and after a promotion the index is "stale" until it is rebuilt (PROTOCOL 8.6.a). Postgres does not know
// that, and would answer queries from it. So:
//
//  1. A volume is marked before it runs as a standby, or gets data from elsewhere.
//  2. A primary with the mark lists such indexes before clients enter, and "withdraws" them: it has the catalog say that
//     they are invalid, so that no query reads them and no write updates them.
//  3. It rebuilds them one by one, which makes them valid.
//
// An index that enforces a constraint stays in use, since the constraint would lapse. It waits for an operator.

// withdrawnSQL tells an index that was withdrawn from one that a user's concurrent command has left invalid. Those
// never get indcheckxmin. So the catalog itself has the record, which reaches every later primary and backup with the
// withdrawal, and which any REINDEX clears.
const withdrawnSQL = `(NOT indisvalid AND NOT indisready AND indislive AND indcheckxmin)`

// withdrawSQL withdraws the index whose OID follows. It passes over one that a prepared transaction drops or rebuilds: only
// a client can end that, and its lock keeps queries away.
const withdrawSQL = `UPDATE pg_index SET indisvalid = false, indisready = false, indcheckxmin = true
	WHERE indexrelid = (SELECT indexrelid FROM pg_index WHERE indisvalid AND indexrelid = %s FOR UPDATE SKIP LOCKED) RETURNING 1`

// extensionIndexesSQL lists the valid and the withdrawn indexes whose access method belongs to an extension, the smallest
// first. It locks none of them. The old half of an interrupted REINDEX CONCURRENTLY may still look withdrawn. The row
// without an extension shows that the database has answered.
const extensionIndexesSQL = `SELECT '', '', '', '', 0 AS size, '', '' UNION ALL
	SELECT extname, c.oid::text, c.oid::regclass::text, pg_relation_filepath(c.oid), relpages * current_setting('block_size')::bigint,
		(NOT indisvalid)::text, (indisunique OR indisexclusion)::text FROM pg_extension e
	JOIN pg_depend d ON refclassid = 'pg_extension'::regclass AND refobjid = e.oid AND classid = 'pg_am'::regclass
	JOIN pg_class c ON c.relam = d.objid AND c.relkind = 'i' AND c.relpersistence = 'p'
	JOIN pg_index ON indexrelid = c.oid AND (indisvalid OR ` + withdrawnSQL + ` AND relname !~ '_ccold\d*$') ORDER BY size`

const allDatabasesSQL = `SELECT oid::text, datname, datallowconn::text, pg_is_in_recovery()::text FROM pg_database
	WHERE datconnlimit <> -2 AND datname <> 'template0' ORDER BY oid`

// Stale looks after the stale indexes of one volume. Its methods other than MarkReplayed are for a primary.
type Stale struct {
	Ask    versions.QueryFunc
	Dir    string // has the mark and the record
	Manual bool   // no index is withdrawn or rebuilt without an operator's command
	// Unusable reports whether an error shows that clients cannot use its database either. Such a database is looked at
	// later, and does not keep them out of the others.
	Unusable func(error) bool

	mu sync.Mutex // guards the files in Dir; not held during a rebuild
}

// StaleReport is the state of a primary's stale indexes. Its strings are for operators, and empty if there is nothing to say.
type StaleReport struct {
	InUse     string // those that queries still read
	Withdrawn string // the others
	Obstacle  string // why those need an operator
}

// extensionIndex is an index whose access method belongs to an extension.
type extensionIndex struct {
	index
	extension             string
	withdrawn, constrains bool
}

type database struct {
	oid, name string
	open      bool
}

// Withdraw precedes the admission of clients. It returns the indexes that it has found out of use. After an error, the
// next call goes on with the databases that are left.
func (s *Stale) Withdraw(ctx context.Context) (string, error) {
	if s.Manual {
		return "", nil
	}
	pass, err := s.survey(ctx, func(staleRecord) bool { return false })
	if errors.Is(err, errUnrecorded) { // they are out of use all the same, and Review reports it
		err = nil
	}
	return s.report(pass.stale, "").Withdrawn, err
}

// Rebuild is which stale indexes Review rebuilds.
type Rebuild int

// The choices, each of which includes the earlier ones.
const (
	RebuildNone      Rebuild = iota
	RebuildWithdrawn         // unless Stale.Manual is set
	RebuildAll               // on an operator's command
)

// Review withdraws what Withdraw has left, and rebuilds indexes one at a time. One that fails does not hold up the others.
// anyUnreplicated says that some database has indexes which standbys lack.
func (s *Stale) Review(ctx context.Context, anyUnreplicated bool, rebuild Rebuild, tell func(string)) (StaleReport, error) {
	pass, err := s.survey(ctx, func(r staleRecord) bool { return anyUnreplicated || len(r.Files) > 0 })
	if errors.Is(err, errUnrecorded) && len(pass.stale) == 0 { // a full disk must not fail the check of a cluster without such indexes
		return StaleReport{}, nil
	}
	if err != nil || len(pass.record.Files) == 0 {
		return StaleReport{}, err
	}
	c := check{Ask: s.Ask, Tell: tell}
	for _, i := range pass.sound { // a rebuild may have been interrupted after its swap
		if err := c.dropInvalidIndexes(ctx, i); err != nil {
			return StaleReport{}, err
		}
	}
	var left []extensionIndex
	failure := pass.record.Failure
	for _, i := range pass.stale {
		var v Verdict
		staleFile := i.file
		if isDue := rebuild == RebuildAll || (rebuild == RebuildWithdrawn && i.withdrawn && !s.Manual); isDue {
			if err := c.rebuild(ctx, &i.index, &v); err != nil {
				return StaleReport{}, err
			}
		}
		if i.file == staleFile {
			left = append(left, i)
		}
		if v.Why != "" {
			failure = i.name + ": " + v.Why
		}
	}
	finished := len(left) == 0 && !c.invalidLeft && !pass.incomplete
	return s.report(left, failure), s.recordRebuilds(pass.record, failure, finished)
}

// Pending is Review without any rebuild, for those who wait for the withdrawn indexes.
func (s *Stale) Pending(ctx context.Context) (StaleReport, error) {
	pass, err := s.survey(ctx, func(staleRecord) bool { return true })
	if errors.Is(err, errUnrecorded) {
		err = nil
	}
	return s.report(pass.stale, pass.record.Failure), err
}

func (s *Stale) report(stale []extensionIndex, failure string) StaleReport {
	var inUse, withdrawn check
	for _, i := range stale {
		if i.withdrawn {
			withdrawn.suspect = append(withdrawn.suspect, i.index)
		} else {
			inUse.suspect = append(inUse.suspect, i.index)
		}
	}
	r := StaleReport{InUse: inUse.describeSuspects(), Withdrawn: withdrawn.describeSuspects()}
	switch {
	case r.Withdrawn != "" && failure != "":
		r.Obstacle = "the last rebuild has failed for " + failure
	case r.Withdrawn != "" && s.Manual:
		r.Obstacle = "PGQUORUM_REINDEX is off"
	case r.InUse != "" && failure != "":
		r.InUse += lastFailure + failure
	}
	return r
}

var errUnrecorded = errors.New("record which indexes are stale")

// survey finds the stale indexes, and withdraws those that it may. It looks at the databases that it has not seen since
// the mark, and at all others too if visitsAll says so.
func (s *Stale) survey(ctx context.Context, visitsAll func(staleRecord) bool) (stalePass, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before, marked := s.load()
	pass, all := stalePass{Stale: s}, visitsAll(before)
	if !all && !marked && len(before.Unseen) == 0 {
		return pass, nil
	}
	databases, err := s.listDatabases(ctx)
	if err != nil {
		return pass, err
	}
	pass.record = before.forDatabases(databases, marked)
	err = pass.run(ctx, databases, all)
	if saveErr := s.store(before, pass.record, marked); saveErr != nil && err == nil {
		err = fmt.Errorf("%w: %w", errUnrecorded, saveErr)
	}
	return pass, err
}

func (s *Stale) listDatabases(ctx context.Context) ([]database, error) {
	rows, err := s.Ask(ctx, "", allDatabasesSQL)
	if err == nil && (len(rows) == 0 || rows[0][3] == "true") { // a standby must keep its mark
		err = errors.New("no primary has answered")
	}
	if err != nil {
		return nil, fmt.Errorf("list databases: %w", err)
	}
	var all []database
	for _, r := range rows {
		all = append(all, database{oid: r[0], name: r[1], open: r[2] == "true"})
	}
	return all, nil
}

// stalePass is one survey.
type stalePass struct {
	*Stale
	record     staleRecord
	stale      []extensionIndex
	sound      []index // the other indexes of the same extensions
	incomplete bool    // a database was left out
}

func (p *stalePass) run(ctx context.Context, databases []database, all bool) error {
	for _, db := range databases {
		unseen := slices.Contains(p.record.Unseen, db.oid)
		if !db.open || (!all && !unseen) {
			p.incomplete = true
			continue
		}
		err := p.visit(ctx, db, unseen)
		if err != nil && (ctx.Err() != nil || !p.Unusable(err)) {
			return fmt.Errorf("look for stale indexes in database %s: %w", db.name, err)
		}
		p.incomplete = p.incomplete || err != nil
	}
	return nil
}

// visit surveys one database. If it is unseen, all its indexes that standbys lack become stale.
func (p *stalePass) visit(ctx context.Context, db database, unseen bool) error {
	indexes, answered, err := p.listIndexes(ctx, db.name)
	if err != nil || !answered {
		p.incomplete = true
		return err
	}
	var unreplicated []string
	if unseen && len(indexes) > 0 {
		if unreplicated, err = versions.Unreplicated(ctx, p.Ask, db.name); err != nil {
			return err
		}
	}
	for _, i := range indexes {
		if (i.withdrawn || slices.Contains(unreplicated, i.extension)) && !slices.Contains(p.record.Files, i.file) {
			p.record.Files = append(p.record.Files, i.file)
		}
		if !slices.Contains(p.record.Files, i.file) {
			p.sound = append(p.sound, i.index)
			continue
		}
		if err := p.addStale(ctx, i); err != nil {
			return err
		}
	}
	p.record.Unseen = slices.DeleteFunc(p.record.Unseen, func(oid string) bool { return oid == db.oid })
	return nil
}

func (p *stalePass) listIndexes(ctx context.Context, db string) (all []extensionIndex, answered bool, err error) {
	rows, err := p.Ask(ctx, db, extensionIndexesSQL)
	for _, r := range rows {
		if slices.Contains(versions.UnreplicatedExtensions(), r[0]) {
			size, _ := strconv.ParseInt(r[4], 10, 64)
			i := index{db: db, oid: r[1], name: r[2], file: r[3], size: size}
			all = append(all, extensionIndex{index: i, extension: r[0], withdrawn: r[5] == "true", constrains: r[6] == "true"})
		}
	}
	return all, len(rows) > 0, err
}

func (p *stalePass) addStale(ctx context.Context, i extensionIndex) error {
	if !i.withdrawn && !i.constrains && !p.Manual {
		updated, err := p.Ask(ctx, i.db, fmt.Sprintf(withdrawSQL, i.oid))
		if err != nil {
			return fmt.Errorf("withdraw index %s: %w", i.name, err)
		}
		i.withdrawn = len(updated) > 0
	}
	p.stale = append(p.stale, i)
	return nil
}
