// SPDX-License-Identifier: Apache-2.0

package indexcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/versions"
)

// Params is what Check needs.
type Params struct {
	Ask  versions.Ask
	File string       // where the verdicts are kept
	Role string       // a role of the cluster, quoted. Its comment is the mark of 5.4.i: every database sees it, and standbys have it too
	Tell func(string) // what is being done, for operators
	Job
}

// Job is what the agent knows.
type Job struct {
	Epoch   cluster.Epoch // in which this node is the primary; zero: it is a standby
	Needed  bool          // another node has to check its indexes, for which the primary makes the extension
	Rebuild bool          // an operator wants what is not in order to be rebuilt
}

// Result is what is known of the indexes. The sentences are for an operator.
type Result struct {
	Texts   cluster.Texts
	Differs []string
	Advice  []string
	Rebuild string // what pgquorum reindex would rebuild; empty: nothing
}

// mark is the comment that a primary leaves when it begins to write by other rules than the data record.
const mark = "texts were written by several versions of the collations"

// lookSQL says where the extension is, and lists the indexes whose order depends on a collation that has versions. The first row is
// always there: no answer at all must not be taken for a database without indexes. Only a schema of a superuser counts: the owner of
// any other one could have us call his own function. Of the indexes that are no btrees, those that keep texts in their order are
// listed: nothing can check them.
//
// A key may have texts inside, and name no collation: jsonb, a row, a range, a type of an extension. Btrees on such keys are all listed.
// Collation 100 is the default of the database, whose version Postgres 15 tells in another way.
const lookSQL = `SELECT 'checker', coalesce((SELECT quote_ident(nspname) FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace
		JOIN pg_authid r ON r.oid = CASE nspowner WHEN 'pg_database_owner'::regrole THEN datdba ELSE nspowner END
		WHERE extname = '` + versions.Checker + `' AND rolsuper), ''), '', '', '', '', '' FROM pg_database WHERE datname = current_database()
	UNION ALL SELECT amname, c.oid::text, c.oid::regclass::text, pg_relation_filepath(c.oid), pg_relation_size(c.oid)::text, indisunique::text, concat(v, ' ', dv)
		FROM pg_index i JOIN pg_class c ON c.oid = indexrelid AND relkind = 'i' AND relpersistence <> 't' JOIN pg_am a ON a.oid = relam,
		(SELECT pg_database_collation_actual_version(oid) dv FROM pg_database WHERE datname = current_database()) d,
		LATERAL (SELECT string_agg(DISTINCT CASE o WHEN 100 THEN dv ELSE pg_collation_actual_version(o) END, ' ') v FROM unnest(indcollation::oid[]) o WHERE o <> 0) x,
		LATERAL (SELECT bool_or(typcollation <> 0 OR typname IN ('anyelement', 'gbtreekey_var')) texts,
				bool_or(typname = 'jsonb' OR typtype = 'p' AND typname NOT IN ('anyenum', 'cstring') OR t.oid >= 16384) inside
			FROM pg_opclass o JOIN pg_type t ON t.oid = coalesce(nullif(opckeytype, 0), opcintype) WHERE o.oid = ANY (indclass::oid[])) k
		WHERE indisvalid AND (amname = 'btree' AND (v IS NOT NULL OR inside) OR amname IN ('gin', 'gist', 'brin') AND v IS NOT NULL AND texts)`

// index is one whose order depends on a collation.
type index struct {
	db, oid, name, file, versions string
	size                          int64
	unique, btree                 bool
}

// check is one look at all databases.
type check struct {
	Params
	old, now verdicts
	wrong    []index // not in order, or nobody can say
	why      string  // the last reason that is not just the order
	blind    bool    // a database does not answer, or has no extension
	lacks    string  // a database in which this primary could not make the extension
	failed   bool    // a check came to no end
	unswept  bool    // what a rebuild has left could not be dropped yet
	saved    time.Time
}

// Check finds out whether the indexes are in order by the collations of this image. found is how these differ from the data's.
func Check(ctx context.Context, p Params, found *versions.Findings) (Result, error) {
	rows, err := p.Ask(ctx, "", "SELECT coalesce(shobj_description("+conf.SQLText(p.Role)+"::regrole, 'pg_authid'), '')")
	if err != nil {
		return Result{}, fmt.Errorf("look for the mark of other collations: %w", err)
	}
	mixed := len(rows) > 0 && rows[0][0] == mark
	c := check{Params: p, now: verdicts{}, saved: time.Now()}
	switch primary := p.Epoch != 0; {
	case len(found.Collations) > 0 || mixed:
	case primary && p.Needed:
		err := c.provide(ctx, found.Databases)
		return Result{Advice: c.advice()}, err
	case primary:
		return Result{}, errors.Join(c.withdraw(ctx, found.Checkers), durable.Remove(p.File))
	default:
		return Result{}, durable.Remove(p.File)
	}
	if p.Epoch != 0 && !mixed {
		if _, err := p.Ask(ctx, "", "COMMENT ON ROLE "+p.Role+" IS "+conf.SQLText(mark)); err != nil {
			return Result{}, fmt.Errorf("mark other collations: %w", err)
		}
	}
	if slices.ContainsFunc(found.Collations, func(x versions.Collation) bool { return x.None }) { // without versions, nothing can be proved here
		if p.Epoch != 0 && p.Needed {
			err = c.provide(ctx, found.Databases)
		}
		return Result{Texts: cluster.TextsUnknown, Differs: found.Sorted, Advice: c.advice()}, err
	}
	if c.old, err = load(p.File); err != nil {
		return Result{}, err
	}
	for _, db := range found.Databases {
		if err := c.database(ctx, db); err != nil {
			return Result{}, errors.Join(err, c.keep(true))
		}
	}
	if err := c.keep(false); err != nil {
		return Result{}, err
	}
	if p.Epoch != 0 && c.proved() && !c.unswept { // once the version is recorded, no look sweeps
		return Result{}, c.refresh(ctx, found.Collations)
	}
	return c.result(found), nil
}

// proved reports whether every index is known to be in order.
func (c *check) proved() bool { return len(c.wrong) == 0 && !c.blind && !c.failed }

// keep saves the verdicts; some: those that were not looked at now are kept too.
func (c *check) keep(some bool) error {
	if some {
		for file, v := range c.old {
			if _, known := c.now[file]; !known {
				c.now[file] = v
			}
		}
	}
	c.saved = time.Now()
	return c.now.save(c.File)
}

// look asks a database. Without an answer it was closed or dropped meanwhile.
func (c *check) look(ctx context.Context, db string) (list []index, schema string, answered bool, err error) {
	rows, err := c.Ask(ctx, db, lookSQL)
	if err != nil {
		return nil, "", false, fmt.Errorf("list the indexes of database %s: %w", db, err)
	}
	for _, r := range rows {
		if r[0] == "checker" {
			schema, answered = r[1], true
			continue
		}
		size, _ := strconv.ParseInt(r[4], 10, 64)
		list = append(list, index{db: db, oid: r[1], name: r[2], file: r[3], size: size, unique: r[5] == "true", btree: r[0] == "btree", versions: r[6]})
	}
	if c.Epoch != 0 && len(list) > 0 && schema == "" {
		schema = "pg_catalog" // nobody but a superuser can put anything there
		if _, err := c.Ask(ctx, db, "CREATE EXTENSION "+versions.Checker+" SCHEMA pg_catalog"); ctx.Err() != nil {
			return nil, "", false, err
		} else if err != nil { // this image may not have it
			schema, c.lacks = "", db
		}
	}
	return list, schema, answered, nil
}

// provide makes the extension where there is something to check: a standby cannot.
func (c *check) provide(ctx context.Context, databases []string) error {
	for _, db := range databases {
		if _, _, _, err := c.look(ctx, db); err != nil {
			return err
		}
	}
	return nil
}

func (c *check) withdraw(ctx context.Context, databases []string) error {
	for _, db := range databases {
		if _, err := c.Ask(ctx, db, "DROP EXTENSION IF EXISTS "+versions.Checker); err != nil {
			return fmt.Errorf("drop %s in database %s: %w", versions.Checker, db, err)
		}
	}
	return nil
}

func (c *check) database(ctx context.Context, db string) error {
	list, schema, answered, err := c.look(ctx, db)
	if err != nil {
		return err
	}
	c.blind = c.blind || !answered
	slices.SortFunc(list, func(a, b index) int { return cmp.Compare(a.size, b.size) })
	if c.Rebuild {
		slices.SortStableFunc(list, func(a, b index) int { return cmp.Compare(b2i(b.unique), b2i(a.unique)) })
	}
	for _, i := range list {
		if !i.btree && c.Epoch == 0 {
			continue // a standby could neither check nor rebuild it
		}
		if err := c.index(ctx, schema, i); err != nil {
			return err
		}
	}
	return nil
}

func b2i(b bool) int {
	if b {
		return 1
	}
	return 0
}

// index finds the verdict on one index, and rebuilds it if that is wanted.
func (c *check) index(ctx context.Context, schema string, i index) error {
	v, known := c.old[i.file]
	if !known || !v.counts(i.versions, c.Epoch, time.Now()) {
		v = Verdict{Version: i.versions, Epoch: c.Epoch, At: time.Now().Unix()}
		switch {
		case !i.btree:
			v.Why = noBtree
		case schema == "":
			c.blind = true
			return nil
		default:
			done, err := c.verify(ctx, schema, i, &v)
			if err != nil || !done {
				return err
			}
		}
	}
	if c.Rebuild && v.Why != "" {
		if err := c.rebuild(ctx, &i, &v); err != nil {
			return err
		}
	} else if c.Epoch != 0 { // a rebuild may have been cut off when this index was complete
		if err := c.sweep(ctx, i); err != nil {
			return err
		}
	}
	c.now[i.file] = v
	if v.Why != "" {
		c.wrong = append(c.wrong, i)
		if v.Why != outOfOrder && v.Why != noBtree {
			c.why = v.Why
		}
	}
	if time.Since(c.saved) > time.Minute {
		return c.keep(true)
	}
	return nil
}

const (
	outOfOrder       = "out of order"
	noBtree          = "nothing can check an index of this kind"
	codeCorrupted    = "XX002" // what the extension says of an index that is not in order
	codeNotSupported = "0A000"
)

func stateOf(err error) string {
	var said interface{ SQLState() string }
	if errors.As(err, &said) {
		return said.SQLState()
	}
	return ""
}

// verify has the extension read an index. It is gentle: after each index it rests as long as that took.
func (c *check) verify(ctx context.Context, schema string, i index, v *Verdict) (done bool, err error) {
	c.Tell("checks whether " + i.String() + " is in order")
	began := time.Now()
	answer, err := c.Ask(ctx, i.db, "SELECT "+schema+".bt_index_check("+i.oid+"::oid::regclass)")
	switch {
	case ctx.Err() != nil:
		return false, fmt.Errorf("check index %s: %w", i, ctx.Err())
	case stateOf(err) == codeCorrupted:
		v.Why = outOfOrder
	case err != nil: // it was dropped, or replay has ended the check
		left, err := c.Ask(ctx, i.db, "SELECT count(*) FROM pg_class WHERE oid = "+i.oid)
		c.failed = c.failed || err != nil || len(left) == 0 || left[0][0] != "0"
		return false, err
	case len(answer) == 0: // somebody has closed the database
		c.failed = true
		return false, nil
	}
	select {
	case <-time.After(time.Since(began)):
	case <-ctx.Done():
	}
	return true, nil
}

// rebuild rebuilds an index while clients use its table. What it makes is in order: this primary has sorted it.
func (c *check) rebuild(ctx context.Context, i *index, v *Verdict) error {
	c.Tell("rebuilds " + i.String())
	if err := c.sweep(ctx, *i); err != nil {
		return err
	}
	_, err := c.Ask(ctx, i.db, "REINDEX INDEX CONCURRENTLY "+i.name)
	if stateOf(err) == codeNotSupported { // that of an exclusion constraint: clients of its table have to wait
		_, err = c.Ask(ctx, i.db, "SET lock_timeout = '2s'; REINDEX INDEX "+i.name)
	}
	if ctx.Err() != nil {
		return fmt.Errorf("rebuild index %s: %w", i, ctx.Err())
	}
	if err != nil {
		v.Why = fmt.Sprintf("%.1000s", err) // of a unique index, this names the duplicates; its owner can make it as long as he likes
		return c.sweep(ctx, *i)
	}
	rows, err := c.Ask(ctx, i.db, "SELECT pg_relation_filepath("+conf.SQLText(i.name)+"::regclass)")
	if err != nil || len(rows) == 0 {
		return err // it is checked next time
	}
	i.file, *v = rows[0][0], Verdict{Version: i.versions, Epoch: c.Epoch, At: time.Now().Unix()}
	return nil
}

// sweep drops what a rebuild that failed has left. A rebuild that still runs, ours or an operator's, holds a lock on the table, and would be
// ended by the DROP. A vacuum holds the same lock, and the DROP would wait for it. Both are left to a later look.
func (c *check) sweep(ctx context.Context, i index) error {
	left, err := c.Ask(ctx, i.db, `SELECT c.oid::regclass, EXISTS (SELECT FROM pg_locks WHERE locktype = 'relation' AND relation = i.indrelid
			AND mode = 'ShareUpdateExclusiveLock' AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))::text
		FROM pg_index i JOIN pg_index o USING (indrelid) JOIN pg_class c ON c.oid = o.indexrelid
		WHERE i.indexrelid = `+i.oid+` AND NOT o.indisvalid AND relname ~ '_cc(new|old)\d*$'`)
	for _, r := range left {
		if locked := r[1] == "true"; locked {
			c.unswept = true
		} else if err == nil {
			_, err = c.Ask(ctx, i.db, "DROP INDEX CONCURRENTLY IF EXISTS "+r[0])
		}
	}
	return err
}

// refresh has the data record the versions of this image, and takes the mark away.
func (c *check) refresh(ctx context.Context, collations []versions.Collation) error {
	for _, x := range collations {
		db := ""
		if x.Name != "" {
			db = x.DB
		}
		if _, err := c.Ask(ctx, db, x.Record()); err != nil {
			return fmt.Errorf("record the version of a collation: %w", err)
		}
	}
	if _, err := c.Ask(ctx, "", "COMMENT ON ROLE "+c.Role+" IS NULL"); err != nil {
		return fmt.Errorf("take the mark of other collations away: %w", err)
	}
	return nil
}
