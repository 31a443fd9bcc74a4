// SPDX-License-Identifier: Apache-2.0

package discarded

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// A rewind or a clone is about to discard commits that the cluster went on without. The WAL identifies their tables
// only by file number, and only the old data directory still has the names and the rows. So they are exported first
// (PROTOCOL 8.8):
//
//  1. A Counter has collected the changed tables, blocks and XIDs from the WAL (count.go).
//  2. The caller runs DatabaseNamesSQL, and then Script in each changed database, in a single-user server. Both write
//     files.
//  3. ReadTables turns those files into a Summary, and one CSV file for each table.

// The files that a single-user server writes for us. They are deleted when they are read.
const (
	databasesFile = "databases.json"
	namesFile     = "names.json"
)

// copyAsJSON makes COPY write one JSON value verbatim: JSON contains neither of these control characters.
const copyAsJSON = ` WITH (FORMAT csv, DELIMITER E'\x02', QUOTE E'\x01')`

// DatabaseNamesSQL returns the statement that writes the names of all databases into dir.
func DatabaseNamesSQL(dir string) string {
	return "COPY (SELECT json_object_agg(oid, datname) FROM pg_database) TO " + conf.QuoteLiteral(filepath.Join(dir, databasesFile)) + copyAsJSON + "\n"
}

// DatabaseNames reads and deletes the file of DatabaseNamesSQL.
func DatabaseNames(dir string) (names map[uint32]string, err error) {
	err = consumeJSON(filepath.Join(dir, databasesFile), &names)
	return names, err
}

// RemoveDatabaseNames deletes that file, in case it was not read.
func RemoveDatabaseNames(dir string) { _ = os.Remove(filepath.Join(dir, databasesFile)) }

// consumeJSON reads a file in JSON, and deletes it.
func consumeJSON(path string, into any) error {
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		return fmt.Errorf("read what a single-user server wrote: %w", err)
	}
	return os.Remove(path)
}

// tablesOf are the tables of a database, those with most changes first.
func (c *Counter) tablesOf(db uint32) (all []relation) {
	for r := range c.tables {
		if r.db == db {
			all = append(all, r)
		}
	}
	slices.SortFunc(all, func(a, b relation) int {
		return cmp.Or(c.tables[b].sum()-c.tables[a].sum(), int(a.node)-int(b.node), int(a.space)-int(b.space))
	})
	return all
}

// Script returns statements, one per line, with which a single-user server exports a database's table names and
// discarded rows into dir. They leave the database unchanged.
//
// The planner may call functions of the table's owner, for example in an index expression. So the rows are read by
// REFRESH MATERIALIZED VIEW, which runs as the owner in a security-restricted operation. Tables not reached by until
// are skipped.
func (c *Counter) Script(db uint32, dir string, until time.Time) string {
	var values, ids []string
	tables := c.tablesOf(db)
	for _, r := range tables[:min(len(tables), 10*maxTables)] {
		values = append(values, fmt.Sprintf("(%d::oid,%d::oid)", r.space, r.node))
	}
	for _, id := range c.ids {
		ids = append(ids, fmt.Sprint(id))
	}
	var b strings.Builder
	b.WriteString("SET statement_timeout = '1s'\n")
	fmt.Fprintf(&b, "COPY (SELECT json_agg(json_build_object('space', s::bigint, 'node', n::bigint, 'name', c.oid::regclass::text, 'kind', relkind, 'system', c.oid < 16384)) "+
		"FROM (VALUES %s) v(s, n) JOIN pg_class c ON c.oid = pg_filenode_relation(s, n)) TO %s%s\n",
		strings.Join(values, ","), conf.QuoteLiteral(filepath.Join(dir, namesFile)), copyAsJSON)
	for _, r := range tables[:min(len(tables), 2*maxTables)] {
		t := c.tables[r]
		if t.inserted+t.updated == 0 {
			continue
		}
		var blocks []string
		for block := range t.blocks {
			blocks = append(blocks, fmt.Sprint(block))
		}
		path := filepath.Join(dir, r.file())
		fmt.Fprintf(&b, "BEGIN\n"+viewSQL+"\n", r.space, r.node, strings.Join(blocks, ","), strings.Join(ids, ","), until.Unix())
		fmt.Fprintf(&b, "COPY (SELECT * FROM pgquorum_discarded.t) TO %s WITH (FORMAT csv, HEADER)\n", conf.QuoteLiteral(path))
		// The count is written last, so its file shows that the CSV file is complete.
		fmt.Fprintf(&b, "COPY (SELECT count(*) FROM pgquorum_discarded.t) TO %s\nROLLBACK\n", conf.QuoteLiteral(path+".rows"))
	}
	return b.String()
}

// viewSQL creates the materialized view of a table's rows. It probes every possible ctid of the blocks that the WAL
// names, of which an 8 kB page has at most 291. System catalogs and TOAST tables are skipped.
//
// The owner's functions could replace the view, or add an index or statistics to it, whose expressions the superuser's
// COPY would run. The statement fails in that case.
var viewSQL = strings.Join(strings.Fields(`DO LANGUAGE plpgsql $pgquorum$ DECLARE t pg_class; v oid; BEGIN
	SELECT * INTO STRICT t FROM pg_class WHERE oid = pg_filenode_relation(%d, %d) AND oid >= 16384 AND relkind = 'r'
		AND clock_timestamp() < to_timestamp(%[5]d);
	CREATE SCHEMA pgquorum_discarded;
	EXECUTE format('CREATE MATERIALIZED VIEW pgquorum_discarded.t AS SELECT * FROM ONLY %%s WHERE xmin = ANY (%%L::xid[]) AND
		ctid = ANY (ARRAY(SELECT format(''(%%%%s,%%%%s)'', b, o)::tid FROM unnest(%%L::bigint[]) b, generate_series(1, 291) o)) LIMIT 10000 WITH NO DATA',
		t.oid::regclass, '{%[4]s}', '{%[3]s}');
	EXECUTE format('ALTER MATERIALIZED VIEW pgquorum_discarded.t OWNER TO %%s', t.relowner::regrole);
	v := to_regclass('pgquorum_discarded.t');
	REFRESH MATERIALIZED VIEW pgquorum_discarded.t;
	IF v IS DISTINCT FROM to_regclass('pgquorum_discarded.t') OR EXISTS (SELECT FROM pg_depend
		WHERE refclassid = 'pg_class'::regclass AND refobjid = v AND deptype <> 'i' AND classid <> 'pg_rewrite'::regclass)
	THEN RAISE 'the owner of the table has changed the view'; END IF;
	END $pgquorum$`), " ")

func (r relation) file() string { return fmt.Sprintf("%d-%d.csv", r.space, r.node) }

// catalogEntry is a table's entry in pg_class.
type catalogEntry struct {
	Space, Node uint32
	Name, Kind  string
	System      bool
}

// ReadTables adds a database's tables to a summary, from the files that Script wrote into dir. database is empty if no
// script ran.
func (c *Counter) ReadTables(db uint32, database, dir string, into *Summary) (err error) {
	var list []catalogEntry
	if database != "" {
		err = consumeJSON(filepath.Join(dir, namesFile), &list)
	}
	known := map[relation]catalogEntry{}
	for _, n := range list {
		known[relation{n.Space, db, n.Node}] = n
	}
	for _, r := range c.tablesOf(db) {
		t, n := c.tables[r], known[relation{r.space, db, r.node}]
		rows := renameRowFile(dir, r, database+"."+n.Name)
		switch {
		case n.System || r.node < 16384:
			into.Schema = true
		case n.Kind == "t": // TOAST
		case len(into.Tables) == maxTables:
			into.Others++
		default:
			into.Tables = append(into.Tables, Table{
				Database: database, Name: n.Name, Inserted: t.inserted, Updated: t.updated, Deleted: t.deleted, File: rows,
			})
		}
	}
	return err
}

// renameRowFile names a table's CSV file after the table. It deletes an empty or incomplete file.
func renameRowFile(dir string, r relation, name string) string {
	path := filepath.Join(dir, r.file())
	count, err := os.ReadFile(path + ".rows")
	_ = os.Remove(path + ".rows")
	if err != nil || strings.TrimSpace(string(count)) == "0" {
		_ = os.Remove(path)
		return ""
	}
	name = strings.Map(safeFileRune, name) + ".csv"
	if fsinfo.HasEntry(filepath.Join(dir, name)) || os.Rename(path, filepath.Join(dir, name)) != nil {
		return r.file()
	}
	return name
}

// safeFileRune keeps shell metacharacters out of a file name: the table's owner chose it, and an operator pastes it.
func safeFileRune(r rune) rune {
	switch {
	case r == '"':
		return -1
	case r == '.', r == '-', unicode.IsLetter(r), unicode.IsDigit(r):
		return r
	}
	return '_'
}

// Summarize fills in the totals, which need no table names.
func (c *Counter) Summarize(into *Summary) {
	into.Transactions, into.First, into.Last = c.transactions, c.first, c.last
	for r := range c.tables {
		into.Schema = into.Schema || r.db == 0
	}
}
