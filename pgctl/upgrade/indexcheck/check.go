// SPDX-License-Identifier: Apache-2.0

package indexcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl/data/collate"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/versions"
)

// An index on text is corrupt if this image's collations sort differently from those that built it. Another collation
// version rarely does, so the indexes are verified with amcheck instead of being rebuilt (PROTOCOL 5.4.g to 5.4.j). If
// the versions differ:
//
//  1. A primary sets a "marker", a comment on a role. From then on the indexes may have entries in both orders, so even
//     a node whose versions match the recorded ones has to check.
//  2. Each node verifies its indexes, and caches a "verdict" on each. A standby cannot create amcheck, so the primary
//     does that for it.
//  3. Once all are in order on the primary, it records its own versions and removes the marker.
//
// Job.Epoch is zero on a standby, and so also tells the two roles apart.

// Params is what Check needs.
type Params struct {
	Ask  versions.QueryFunc
	File string       // the verdict cache
	Role string       // a role of the cluster, quoted; its comment is the marker of 5.4.i, visible in all databases; empty in place
	Tell func(string) // reports progress to operators
	Job
}

func (p Params) marker() versions.Marker {
	return versions.Marker{Ask: p.Ask, Role: p.Role, Text: mixedMarker, File: p.File + ".mixed"}
}

// Job is the agent's input to a check.
type Job struct {
	Epoch   cluster.Epoch // in which this node is the primary; zero on a standby
	Needed  bool          // another node must check its indexes, so the primary creates amcheck
	Rebuild bool          // an operator has requested pgquorum reindex

	Upgraded bool // this is the first check since a major upgrade

	Withdrawn bool // the primary is known to have withdrawn indexes, and is to rebuild them now
}

// Result is the state of the indexes. Its strings are messages for operators.
type Result struct {
	Texts   cluster.IndexCheck
	Differs []string
	Advice  []string
	Rebuild string // what pgquorum reindex would rebuild; empty: nothing

	Stale, Withdrawn, Obstacle string // see StaleReport; it would rebuild these indexes too
}

// mixedMarker is the role comment that a primary sets before it writes under collation versions other than the recorded
// ones. It is stored in the catalog, so it must not change.
const mixedMarker = "texts were written by several versions of the collations"

// listIndexesSQL returns the schema of amcheck, then the indexes whose order depends on a versioned collation. The
// first row is always present, so that an empty result cannot pass for a database without indexes. Only a schema owned
// by a superuser counts: any other owner could make us call its own function. Non-btree indexes are listed if they
// store strings in collation order, although amcheck cannot verify them.
//
// A key can contain strings without naming a collation: jsonb, a composite, a range, an extension's type. All btrees on
// such keys are listed. OID 100 is the database's default collation, whose version Postgres 15 reports through another
// function.
const listIndexesSQL = `SELECT 'checker', coalesce((SELECT quote_ident(nspname) FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace
		JOIN pg_authid r ON r.oid = CASE nspowner WHEN to_regrole('pg_database_owner') THEN datdba ELSE nspowner END
		WHERE extname = '` + versions.AmcheckExtension + `' AND rolsuper), ''), '', '', '', '', '' FROM pg_database WHERE datname = current_database()
	UNION ALL SELECT amname, c.oid::text, c.oid::regclass::text, pg_relation_filepath(c.oid), pg_relation_size(c.oid)::text, indisunique::text, concat(v, ' ', dv)
		FROM pg_index i JOIN pg_class c ON c.oid = indexrelid AND relkind = 'i' AND relpersistence <> 't' JOIN pg_am a ON a.oid = relam,
		(SELECT ` + defaultVersionSQL + ` dv FROM pg_database d WHERE datname = current_database()) d,
		LATERAL (SELECT string_agg(DISTINCT CASE o WHEN 100 THEN dv ELSE pg_collation_actual_version(o) END, ' ') v FROM unnest(indcollation::oid[]) o WHERE o <> 0) x,
		LATERAL (SELECT bool_or(typcollation <> 0 OR typname IN ('anyelement', 'gbtreekey_var')) texts,
				bool_or(typname = 'jsonb' OR typtype = 'p' AND typname NOT IN ('anyenum', 'cstring') OR t.oid >= 16384) inside
			FROM pg_opclass o JOIN pg_type t ON t.oid = coalesce(nullif(opckeytype, 0), opcintype) WHERE o.oid = ANY (indclass::oid[])) k
		WHERE indisvalid AND (amname = 'btree' AND (v IS NOT NULL OR inside) OR amname IN ('gin', 'gist', 'brin') AND v IS NOT NULL AND texts)`

const defaultVersionSQL = "pg_database_collation_actual_version(oid)"

// index is an index whose order depends on a collation.
type index struct {
	db, oid, name, file, versions string
	size                          int64
	unique, btree                 bool
}

// check is one pass over all databases.
type check struct {
	Params
	listSQL         string
	cached, current verdicts  // from the file, and of this pass
	suspect         []index   // out of order, or unverifiable
	rebuildErr      string    // the last error of a rebuild
	unverifiable    bool      // a database returned no rows, or lacks amcheck
	amcheckFailedIn string    // a database in which CREATE EXTENSION failed on this primary
	failed          bool      // a verification did not complete
	invalidLeft     bool      // an invalid index left by a rebuild could not be dropped yet
	saved           time.Time // when the verdicts were last written
}

// Check verifies the indexes under this image's collations. found is how those differ from the recorded versions.
func Check(ctx context.Context, p Params, found *versions.Findings) (Result, error) {
	mixed, err := p.marker().IsSet(ctx)
	if err != nil {
		return Result{}, fmt.Errorf("read the marker of mixed collation versions: %w", err)
	}
	c := check{Params: p, listSQL: listIndexesSQL, current: verdicts{}, saved: time.Now()}
	// Postgres 14 records no version for a database's default collation. That of its "twin" stands in: the collation
	// that initdb has imported for the same locale.
	if found.ByTwin {
		c.listSQL = strings.Replace(listIndexesSQL, defaultVersionSQL, "pg_collation_actual_version("+collate.TwinSQL+")", 1)
	}
	unrecorded, err := c.versionsWereLost(ctx, found.Databases)
	if err != nil {
		return Result{}, err
	}
	// Only the first case goes on to a check. In the others, a primary provides amcheck for as long as another node
	// needs it.
	switch primary := p.Epoch != 0; {
	case len(found.Collations) > 0 || mixed || unrecorded:
	case primary && p.Needed:
		err := c.createAmcheck(ctx, found.Databases)
		return Result{Advice: c.advice()}, err
	case primary:
		return Result{}, errors.Join(c.dropAmcheck(ctx, found.Checkers), durable.Remove(p.File))
	default:
		return Result{}, durable.Remove(p.File)
	}
	if p.Epoch != 0 && !mixed {
		if err := p.marker().Set(ctx); err != nil {
			return Result{}, fmt.Errorf("set the marker of mixed collation versions: %w", err)
		}
	}
	if slices.ContainsFunc(found.Collations, func(x versions.Collation) bool { return x.None }) { // unversioned: nothing can be proved
		if p.Epoch != 0 && p.Needed {
			err = c.createAmcheck(ctx, found.Databases)
		}
		return Result{Texts: cluster.IndexCheckUnavailable, Differs: found.Sorted, Advice: c.advice()}, err
	}
	if c.cached, err = loadVerdicts(p.File); err != nil {
		return Result{}, err
	}
	for _, db := range found.Databases {
		if err := c.checkDatabase(ctx, db); err != nil {
			return Result{}, errors.Join(err, c.saveVerdicts(true))
		}
	}
	if err := c.saveVerdicts(false); err != nil {
		return Result{}, err
	}
	if p.Epoch != 0 && c.proved() && !c.invalidLeft { // nothing cleans up after the version is recorded
		return Result{}, c.refreshVersions(ctx, found.Collations)
	}
	return c.result(found), nil
}

// builtinCollationsSQL finds an index with one of initdb's ICU collations.
const builtinCollationsSQL = `SELECT 1 FROM pg_index, pg_collation c WHERE c.oid = ANY (indcollation::oid[]) AND collprovider = 'i' AND c.oid < 16384 LIMIT 1`

// versionsWereLost reports whether an upgrade may hide another ICU version: initdb has recorded that of the new binaries for
// its collations, whatever built the indexes.
func (c *check) versionsWereLost(ctx context.Context, databases []string) (bool, error) {
	if !c.Upgraded {
		return false, nil
	}
	for _, db := range databases {
		if rows, err := c.Ask(ctx, db, builtinCollationsSQL); err != nil || len(rows) > 0 {
			return true, err
		}
	}
	return false, nil
}

// proved reports whether every index is known to be in order.
func (c *check) proved() bool { return len(c.suspect) == 0 && !c.unverifiable && !c.failed }

// saveVerdicts writes the verdict cache. After a partial pass it keeps the old verdicts of the indexes not visited.
func (c *check) saveVerdicts(partial bool) error {
	if partial {
		for file, v := range c.cached {
			if _, known := c.current[file]; !known {
				c.current[file] = v
			}
		}
	}
	c.saved = time.Now()
	return c.current.save(c.File)
}

// listIndexes lists the indexes of a database, and on a primary creates amcheck there if needed. answered is false if
// the database was dropped or closed to connections meanwhile.
func (c *check) listIndexes(ctx context.Context, db string) (list []index, schema string, answered bool, err error) {
	rows, err := c.Ask(ctx, db, c.listSQL)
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
		schema = "pg_catalog" // only a superuser can create objects there
		_, err := c.Ask(ctx, db, "CREATE EXTENSION "+versions.AmcheckExtension+" SCHEMA pg_catalog")
		if ctx.Err() != nil {
			return nil, "", false, err
		} else if err != nil { // this image may not have it
			schema, c.amcheckFailedIn = "", db
		}
	}
	return list, schema, answered, nil
}

// createAmcheck creates the extension wherever there are indexes to check, on behalf of the standbys.
func (c *check) createAmcheck(ctx context.Context, databases []string) error {
	for _, db := range databases {
		if _, _, _, err := c.listIndexes(ctx, db); err != nil {
			return err
		}
	}
	return nil
}

func (c *check) dropAmcheck(ctx context.Context, databases []string) error {
	for _, db := range databases {
		if _, err := c.Ask(ctx, db, "DROP EXTENSION IF EXISTS "+versions.AmcheckExtension); err != nil {
			return fmt.Errorf("drop %s in database %s: %w", versions.AmcheckExtension, db, err)
		}
	}
	return nil
}

func (c *check) checkDatabase(ctx context.Context, db string) error {
	list, schema, answered, err := c.listIndexes(ctx, db)
	if err != nil {
		return err
	}
	c.unverifiable = c.unverifiable || !answered
	slices.SortFunc(list, func(a, b index) int { return cmp.Compare(a.size, b.size) })
	if c.Rebuild { // unique ones first: while they are out of order, they accept duplicates
		slices.SortStableFunc(list, func(a, b index) int { return cmp.Compare(b2i(b.unique), b2i(a.unique)) })
	}
	for _, i := range list {
		if !i.btree && c.Epoch == 0 {
			continue // a standby could neither check nor rebuild it
		}
		if err := c.checkIndex(ctx, schema, i); err != nil {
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

// checkIndex determines the verdict on one index, and rebuilds the index if requested.
func (c *check) checkIndex(ctx context.Context, schema string, i index) error {
	v, known := c.cached[i.file]
	if !known || !v.applies(i.versions, c.Epoch, time.Now()) {
		v = Verdict{Version: i.versions, Epoch: c.Epoch, At: time.Now().Unix()}
		switch {
		case !i.btree:
			v.Why = noBtree
		case schema == "":
			c.unverifiable = true
			return nil
		default:
			done, err := c.verify(ctx, schema, i, &v)
			if err != nil || !done {
				return err
			}
		}
	}
	// Why is the index's fault, and empty if it is in order. A rebuild replaces an index by a copy, and may leave an
	// invalid one behind.
	if c.Rebuild && v.Why != "" {
		if err := c.rebuild(ctx, &i, &v); err != nil {
			return err
		}
	} else if c.Epoch != 0 { // a rebuild may have been interrupted after the swap
		if err := c.dropInvalidIndexes(ctx, i); err != nil {
			return err
		}
	}
	c.current[i.file] = v
	if v.Why != "" {
		c.suspect = append(c.suspect, i)
		if v.Why != outOfOrder && v.Why != noBtree {
			c.rebuildErr = v.Why
		}
	}
	if time.Since(c.saved) > time.Minute {
		return c.saveVerdicts(true)
	}
	return nil
}

const (
	outOfOrder       = "out of order"
	noBtree          = "nothing can check an index of this kind"
	codeCorrupted    = "XX002" // index_corrupted, which amcheck raises for an index that is out of order
	codeNotSupported = "0A000"
)

func sqlState(err error) string {
	var pgErr interface{ SQLState() string }
	if errors.As(err, &pgErr) {
		return pgErr.SQLState()
	}
	return ""
}

// verify runs bt_index_check on an index. To limit the load, it then sleeps for as long as the check took.
func (c *check) verify(ctx context.Context, schema string, i index, v *Verdict) (done bool, err error) {
	c.Tell("verifies the sort order of " + i.String())
	began := time.Now()
	answer, err := c.Ask(ctx, i.db, "SELECT "+schema+".bt_index_check("+i.oid+"::oid::regclass)")
	switch {
	case ctx.Err() != nil:
		return false, fmt.Errorf("check index %s: %w", i, ctx.Err())
	case sqlState(err) == codeCorrupted:
		v.Why = outOfOrder
	case err != nil: // the index was dropped, or a recovery conflict cancelled the query
		left, err := c.Ask(ctx, i.db, "SELECT count(*) FROM pg_class WHERE oid = "+i.oid)
		c.failed = c.failed || err != nil || len(left) == 0 || left[0][0] != "0"
		return false, err
	case len(answer) == 0: // the database no longer allows connections
		c.failed = true
		return false, nil
	}
	poll.Sleep(ctx, time.Since(began))
	return true, nil
}

// refreshVersions records this image's collation versions in the catalog, and removes the marker.
func (c *check) refreshVersions(ctx context.Context, collations []versions.Collation) error {
	for _, x := range collations {
		db := ""
		if x.Name != "" {
			db = x.DB
		}
		if _, err := c.Ask(ctx, db, x.RefreshSQL()); err != nil {
			return fmt.Errorf("record the version of a collation: %w", err)
		}
	}
	if err := c.marker().Clear(ctx); err != nil {
		return fmt.Errorf("remove the marker of mixed collation versions: %w", err)
	}
	return nil
}
