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

	"github.com/pgquorum/pgquorum/pgctl/conf"
)

// The files that a single-user server writes for us. They are deleted when they are read.
const (
	databasesFile = "databases.json"
	namesFile     = "names.json"
)

// inJSON writes one value in JSON into a file, as it is: its text has none of the characters that are named here.
const inJSON = ` WITH (FORMAT csv, DELIMITER E'\x02', QUOTE E'\x01')`

// Databases has a server write the names of all databases into dir.
func Databases(dir string) string {
	return "COPY (SELECT json_object_agg(oid, datname) FROM pg_database) TO " + conf.SQLText(filepath.Join(dir, databasesFile)) + inJSON + "\n"
}

// DatabaseNames reads them.
func DatabaseNames(dir string) (names map[uint32]string, err error) {
	err = take(filepath.Join(dir, databasesFile), &names)
	return names, err
}

// ForgetDatabases deletes what nobody has read.
func ForgetDatabases(dir string) { _ = os.Remove(filepath.Join(dir, databasesFile)) }

// take reads a file in JSON, and deletes it.
func take(path string, into any) error {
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
func (c *Count) tablesOf(db uint32) (all []relation) {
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

// Script has a single-user server on a database write the names of its tables into dir, and the rows that the transactions left. Each
// statement is one line. Nothing of it stays in the data.
//
// The planner may call functions of whoever owns the table, for example those in an index. So the rows are read as it refreshes a
// materialized view: as the owner, and with no way back to the superuser. Tables whose turn comes after until are left out.
func (c *Count) Script(db uint32, dir string, until time.Time) string {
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
		strings.Join(values, ","), conf.SQLText(filepath.Join(dir, namesFile)), inJSON)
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
		fmt.Fprintf(&b, "COPY (SELECT * FROM pgquorum_discarded.t) TO %s WITH (FORMAT csv, HEADER)\n", conf.SQLText(path))
		fmt.Fprintf(&b, "COPY (SELECT count(*) FROM pgquorum_discarded.t) TO %s\nROLLBACK\n", conf.SQLText(path+".rows"))
	}
	return b.String()
}

// viewSQL makes the view of a table's rows. They are looked for only in the blocks that the WAL names, at every place where a row can
// begin. System tables and those that hold long values of others are left out.
//
// The owner's functions can replace the view, or hang an index or statistics on it. The superuser's COPY would run what is in these, so it fails then.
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

// named is a table as a database knows it.
type named struct {
	Space, Node uint32
	Name, Kind  string
	System      bool
}

// Names takes what a script has written about a database into dir. Without the name of the database, there was none.
func (c *Count) Names(db uint32, database, dir string, into *Summary) (err error) {
	var list []named
	if database != "" {
		err = take(filepath.Join(dir, namesFile), &list)
	}
	known := map[relation]named{}
	for _, n := range list {
		known[relation{n.Space, db, n.Node}] = n
	}
	for _, r := range c.tablesOf(db) {
		t, n := c.tables[r], known[relation{r.space, db, r.node}]
		rows := keepRows(dir, r, database+"."+n.Name)
		switch {
		case n.System || r.node < 16384:
			into.Schema = true
		case n.Kind == "t": // long values of another table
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

// keepRows gives the file with a table's rows a name for people. Without rows, or if it is not whole, the file is deleted.
func keepRows(dir string, r relation, name string) string {
	path := filepath.Join(dir, r.file())
	count, err := os.ReadFile(path + ".rows")
	_ = os.Remove(path + ".rows")
	if err != nil || strings.TrimSpace(string(count)) == "0" {
		_ = os.Remove(path)
		return ""
	}
	name = strings.Map(forFile, name) + ".csv"
	if _, err := os.Lstat(filepath.Join(dir, name)); err == nil || os.Rename(path, filepath.Join(dir, name)) != nil {
		return r.file()
	}
	return name
}

// forFile keeps out of a file's name what a shell would run: the table's owner has chosen it, and an operator pastes it.
func forFile(r rune) rune {
	switch {
	case r == '"':
		return -1
	case r == '.', r == '-', unicode.IsLetter(r), unicode.IsDigit(r):
		return r
	}
	return '_'
}

// Sum is what was counted, without names.
func (c *Count) Sum(into *Summary) {
	into.Transactions, into.First, into.Last = c.transactions, c.first, c.last
	for r := range c.tables {
		into.Schema = into.Schema || r.db == 0
	}
}
