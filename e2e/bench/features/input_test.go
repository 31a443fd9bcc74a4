// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package features

import (
	"bufio"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// axis is what the large input has ten times as much of.
type axis string

const (
	byBytes   axis = "bytes"
	byCatalog axis = "catalog" // tables, databases and sessions
)

// input is the size of a database and of the jobs on it.
type input struct {
	kB, tables, databases, sessions int
	seed                            uint64
}

func (in input) tenth() input {
	return input{in.kB / 10, in.tables / 10, in.databases / 10, max(1, in.sessions/10), in.seed}
}

// rowBytes is about what a row of orders takes on disk, with its index.
const rowBytes = 400

// orders is the number of rows in the large table, and batch the number that a job of COPY or pg_dump moves.
func (in input) orders() int { return max(5000, in.kB*1000/rowBytes) }
func (in input) batch() int  { return in.orders() / 5 }

// migrated is the number of tables that a migration creates and drops.
func (in input) migrated() int { return max(1, in.tables/10) }

// These describe an input by what matters to a job.
func dataSize(in input) string      { return fmt.Sprintf("%d MB", in.kB/1000) }
func batchSize(in input) string     { return fmt.Sprintf("%d MB", in.kB/5000) }
func migrationSize(in input) string { return fmt.Sprintf("%d tables", in.migrated()) }
func sessionCount(in input) string  { return fmt.Sprintf("%d sessions", in.sessions) }
func catalogSize(in input) string {
	return fmt.Sprintf("%d tables, %d databases", in.tables, in.databases)
}

// writeFiles draws the data and the scripts from the seed, into the directory in which the clients work.
func (in input) writeFiles(t *testing.T, dir string) {
	random := rand.New(rand.NewPCG(in.seed, 0))
	writeRows(t, filepath.Join(dir, "orders.tsv"), in.orders(), random)
	writeRows(t, filepath.Join(dir, "batch.tsv"), in.batch(), random)
	read := fmt.Sprintf("\\set id random(1, %d)\nSELECT * FROM orders WHERE id = :id;\n", in.orders())
	const write = "INSERT INTO log DEFAULT VALUES RETURNING id;\n"
	migration := createTables("migrated", in.migrated(), random)
	for i := range in.migrated() {
		migration += fmt.Sprintf("DROP TABLE migrated%d;\n", i)
	}
	for name, text := range map[string]string{
		"fill.sql": in.fillScript(random), "migration.sql": migration,
		"read.sql": read, "write.sql": write, "transaction.sql": "BEGIN;\n" + read + write + "COMMIT;\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func (in input) fillScript(random *rand.Rand) string {
	text := `BEGIN;
CREATE TABLE orders (id int, customer int, token text, note text);
\copy orders FROM orders.tsv (FREEZE)
ALTER TABLE orders ADD PRIMARY KEY (id);
COMMIT;
CREATE TABLE batch (LIKE orders INCLUDING ALL);
CREATE TABLE log (id bigserial PRIMARY KEY, at timestamptz DEFAULT clock_timestamp());
CREATE TABLE beats (at timestamptz DEFAULT clock_timestamp());
` + createTables("wide", in.tables, random)
	for i := range in.databases {
		text += fmt.Sprintf("CREATE DATABASE tenant%d STRATEGY file_copy;\n", i)
	}
	return text + "VACUUM ANALYZE;\n"
}

func createTables(prefix string, n int, random *rand.Rand) string {
	types := []string{"text", "int", "numeric", "timestamptz", "jsonb", "uuid"}
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "CREATE TABLE %s%d (id bigserial PRIMARY KEY, a %s, b %s); INSERT INTO %[1]s%[2]d DEFAULT VALUES;\n",
			prefix, i, types[random.IntN(len(types))], types[random.IntN(len(types))])
	}
	return b.String()
}

// writeRows writes rows with a random token, and a text whose words are as unevenly frequent as those of a language.
func writeRows(t *testing.T, path string, n int, random *rand.Rand) {
	const noteBytes = 300
	words := make([]string, 2000)
	for i := range words {
		for range 2 + random.IntN(8) {
			words[i] += string(rune('a' + random.IntN(26)))
		}
		words[i] += " "
	}
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	w := bufio.NewWriterSize(f, 1<<20)
	for id := range n {
		fmt.Fprintf(w, "%d\t%d\t%016x\t", id+1, random.IntN(10000), random.Uint64())
		for length := 0; length < noteBytes; {
			u := random.Float64()
			word := words[int(u*u*u*u*float64(len(words)))]
			w.WriteString(word)
			length += len(word)
		}
		w.WriteByte('\n')
	}
	if err := errors.Join(w.Flush(), f.Close()); err != nil {
		t.Fatal(err)
	}
}
