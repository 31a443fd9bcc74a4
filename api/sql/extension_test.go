// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/tools/manual"
)

var rewrite = flag.Bool("rewrite", false, "write the extension's script")

// What the script does before it makes the functions of the table, and afterwards. A GRANT to a function that was there
// would take those of its users out of later dumps: Postgres thinks then that the extension itself brings them.
const (
	before = `
DO $$
DECLARE
    other regprocedure;
BEGIN
    FOR other IN SELECT p.oid FROM pg_proc p JOIN (VALUES%s
    ) AS made (name, has) ON p.proname = made.name WHERE pronamespace = 'pgquorum'::regnamespace AND proargnames IS DISTINCT FROM has::text[]
    LOOP
        EXECUTE 'DROP FUNCTION ' || other;
    END LOOP;
END
$$;
`
	after = `
DO $$
DECLARE
    made record;
    whom regrole;
BEGIN
    FOR made IN SELECT oid::regprocedure AS f, proname = ANY ('{%s}') AS shows FROM pg_proc
        WHERE pronamespace = 'pgquorum'::regnamespace AND prokind = 'f' AND oid <> ALL (current_setting('pgquorum.had')::oid[])
    LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %%s FROM PUBLIC', made.f);
        FOR whom IN SELECT grantee FROM pg_proc, aclexplode(proacl) WHERE oid = made.f AND grantee <> proowner LOOP -- by default privileges
            EXECUTE format('REVOKE ALL ON FUNCTION %%s FROM %%s', made.f, whom);
        END LOOP;
        IF made.shows THEN
            EXECUTE format('GRANT EXECUTE ON FUNCTION %%s TO pg_monitor', made.f);
        END IF;
    END LOOP;
END
$$;
`
)

// TestExtension: the extension has every function of the table, with the same columns. pg_monitor may not run commands.
func TestExtension(t *testing.T) {
	const path, mark = "extension/pgquorum.sql", "-- What follows is made from table.go: go test ./api/sql -run TestExtension -rewrite\n"
	head, _, ok := strings.Cut(string(script), mark)
	if !ok {
		t.Fatalf("%s does not have the line %s", path, mark)
	}
	var b strings.Builder
	b.WriteString(head + mark)
	var reads, has []string
	for _, f := range functions() {
		names := []string{}
		for _, a := range f.arguments {
			names = append(names, a.name)
		}
		for _, c := range f.columns {
			names = append(names, c.name)
		}
		has = append(has, fmt.Sprintf("\n        ('%s', '{%s}')", f.name, strings.Join(names, ",")))
	}
	fmt.Fprintf(&b, before, strings.Join(has, ","))
	for _, f := range functions() {
		b.WriteString(f.definition())
		if f.forMonitor {
			reads = append(reads, f.name)
		}
	}
	fmt.Fprintf(&b, after, strings.Join(reads, ","))
	if *rewrite {
		if err := os.WriteFile(path, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if b.String() != string(script) {
		t.Errorf("%s is out of date: increase version in extension.go if a release has it, and run go test ./api/sql -run TestExtension -rewrite", path)
	}
}

// TestFunctionsDoc writes the table of functions in docs/reference/api.md.
func TestFunctionsDoc(t *testing.T) {
	var b strings.Builder
	b.WriteString("| Function | Description | Granted to |\n|---|---|---|\n")
	for _, f := range functions() {
		role := "superusers"
		if f.forMonitor {
			role = "`pg_monitor`"
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", f.String(), f.help, role)
	}
	manual.Table(t, "../../docs/reference/api.md", b.String(), *rewrite)
}

// definition makes a function of the extension. It names the columns, so that a newer program may have more of them.
func (f function) definition() string {
	var arguments, names, typed, values []string
	for i, a := range f.arguments {
		text := a.name + " " + a.kind
		if a.defaultValue != "" {
			text += " DEFAULT " + a.defaultValue
		}
		value := fmt.Sprintf("$%d", i+1)
		switch a.kind { // the session's IntervalStyle and DateStyle must not matter
		case "text":
			value = "pgquorum.bounded(" + value + ")"
		case "interval":
			value = "extract(epoch FROM " + value + ") || 's'"
		case "timestamptz":
			value = "to_json(" + value + " AT TIME ZONE 'UTC') #>> '{}' || 'Z'"
		}
		arguments, values = append(arguments, text), append(values, value)
	}
	for _, c := range f.columns {
		names, typed = append(names, c.name), append(typed, c.name+" "+c.kind)
	}
	ask := fmt.Sprintf("'SELECT %s FROM %s()'", strings.Join(names, ", "), f.name)
	if len(values) > 0 {
		ask = fmt.Sprintf("format('SELECT %s FROM %s(%s)', %s)", strings.Join(names, ", "), f.name,
			strings.TrimSuffix(strings.Repeat("%L, ", len(values)), ", "), strings.Join(values, ", "))
	}
	return fmt.Sprintf(`
CREATE OR REPLACE FUNCTION pgquorum.%s(%s)
    RETURNS TABLE (%s)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), %s)
        AS t (%s)
$$;
COMMENT ON FUNCTION pgquorum.%[1]s IS '%[6]s';
`, f.name, strings.Join(arguments, ", "), strings.Join(typed, ", "), ask, strings.Join(typed, ", "), strings.ReplaceAll(f.help, "'", "''"))
}

func TestInstall(t *testing.T) {
	for name, layout := range map[string]struct{ bin, extension string }{
		"Debian":         {"usr/lib/postgresql/18/bin", "usr/share/postgresql/18/extension"},
		"Alpine":         {"usr/libexec/postgresql18", "usr/share/postgresql18/extension"},
		"Fedora":         {"usr/bin", "usr/share/pgsql/extension"},
		"its own prefix": {"usr/pgsql-18/bin", "usr/pgsql-18/share/extension"},
		"from source":    {"usr/local/bin", "usr/local/share/postgresql/extension"},
	} {
		root := t.TempDir()
		bin, dir := filepath.Join(root, layout.bin), filepath.Join(root, layout.extension)
		if err := Install(bin, filepath.Join(root, "usr/share")); err == nil {
			t.Errorf("%s: installed for no Postgres", name)
		}
		for _, d := range []string{bin, dir} {
			if err := os.MkdirAll(d, 0o755); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.WriteFile(filepath.Join(dir, "plpgsql.control"), nil, 0o644); err != nil {
			t.Fatal(err)
		}
		outdated := filepath.Join(dir, "pgquorum--1.sql")
		if err := os.WriteFile(outdated, make([]byte, len(script)), 0o644); err != nil {
			t.Fatal(err)
		}
		if err := Install(bin, filepath.Join(root, "usr/share")); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if text, _ := os.ReadFile(outdated); string(text) != string(script) {
			t.Errorf("%s: an older file of the same size stays", name)
		}
		for _, f := range []string{"pgquorum.control", "pgquorum--1.sql", "pgquorum--1--2.sql", "pgquorum--2.sql", "pgquorum--1--3.sql", "pgquorum--2--3.sql", "pgquorum--3.sql"} {
			if info, err := os.Stat(filepath.Join(dir, f)); err != nil || info.Mode() != 0o644 {
				t.Errorf("%s: %v, %v", name, info, err)
			}
		}
	}
}
