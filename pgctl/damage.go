// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/pages"
)

// A scrub reads the data files in search of pages that are damaged, so that the node can be repaired from a sound copy.
// This file gives it what only the running server has: hints that a scrub is due, from the server log and from the
// count of checksum failures; checkpoints, after which a page that is still invalid was not merely being written; and
// the names of the tables that a file belongs to.

// PageServer answers the questions of a scrub (PROTOCOL 24).
type PageServer struct{ p *Postgres }

// PageServerOf returns that of a server.
func PageServerOf(p *Postgres) PageServer { return PageServer{p} }

// Checkpoint makes a checkpoint, or on a standby a restartpoint if it can.
func (s PageServer) Checkpoint(ctx context.Context) error { return s.p.Checkpoint(ctx) }

// Complaints delivers the pages that the server's log calls invalid, or the zero value if the message was not understood.
// Any client can get such a line into the log.
func (s PageServer) Complaints() <-chan cluster.Page { return s.p.complaints }

// ChecksumFailures returns how many Postgres has counted, also in base backups and clones.
func (s PageServer) ChecksumFailures(ctx context.Context) (uint64, error) {
	out, err := s.p.queryPeriodic(ctx, forMonitoring, "SELECT coalesce(sum(checksum_failures), 0) FROM pg_stat_database")
	if err != nil {
		return 0, fmt.Errorf("count checksum failures: %w", err)
	}
	return strconv.ParseUint(out[0][0][0], 10, 64)
}

// relationSQL always returns a row. For a TOAST table it names the table that users know.
const relationSQL = `SELECT (SELECT n.nspname || '.' || c.relname FROM pg_filenode_relation(%s, %s) r, pg_class c, pg_namespace n
	WHERE r IN (c.oid, c.reltoastrelid) AND n.oid = c.relnamespace ORDER BY c.oid = r LIMIT 1)`

// indexSQL returns no row for other relations.
const indexSQL = `SELECT relnamespace::regnamespace::text || '.' || quote_ident(relname) FROM pg_class
	WHERE oid = pg_filenode_relation(%s, %s) AND relkind = 'i'`

// Name adds the names that the catalogs yield, which may be damaged themselves. orphan means that they were read, and
// that no relation has this file: a crash leaves those of its open transactions behind.
func (s PageServer) Name(ctx context.Context, p cluster.Page) (named cluster.Page, orphan bool) {
	ctx, cancel := context.WithTimeout(ctx, 2*s.p.loginTimeout())
	defer cancel()
	tablespace, database, filenode, ok := pages.Locate(p.File)
	if !ok {
		return p, true
	}
	lookUp := func(sql string) (name string) {
		if rows, err := s.p.queryDatabase(ctx, p.Database, sql); err == nil && len(rows) == 1 {
			name, orphan = rows[0][0], rows[0][0] == ""
		}
		return name
	}
	p.Database = ""
	if database != "" {
		p.Database = lookUp("SELECT (SELECT datname FROM pg_database WHERE oid = " + database + ")")
		if p.Database == "" {
			return p, orphan
		}
	}
	p.Relation = lookUp(fmt.Sprintf(relationSQL, tablespace, filenode))
	p.Index = lookUp(fmt.Sprintf(indexSQL, tablespace, filenode))
	return p, orphan
}

// pageMessages are what Postgres logs about a page that it cannot read. The quotes came with version 18.
var pageMessages = []string{
	`invalid page in block %u of relation %s`, `invalid page in block %u of relation "%s"`,
	`%u invalid pages among blocks %u..%u of relation "%s"`,
	`could not read block %u in file "%s": %m`, `could not read blocks %u..%u in file "%s": %m`,
}

var (
	formatVerb = regexp.MustCompile(`%(\d\$)?\w`)
	loggedPage = regexp.MustCompile(`(\d+)(?:\.\.\d+)? \D*\b((?:base|global|pg_tblspc)/[\w/]+)`)
)

// pageComplaints finds those messages in the server's log. The zero value finds none.
type pageComplaints struct {
	marks []string // the longest constant part of each, in each language that the log may use
	to    chan<- cluster.Page
}

func newPageComplaints(translations func(message string) []string, to chan<- cluster.Page) pageComplaints {
	c := pageComplaints{to: to}
	for _, message := range pageMessages {
		for _, text := range translations(message) {
			c.marks = append(c.marks, slices.MaxFunc(formatVerb.Split(text, -1), func(a, b string) int { return len(a) - len(b) }))
		}
	}
	slices.Sort(c.marks)
	c.marks = slices.Compact(c.marks)
	return c
}

// read never blocks: Postgres would wait.
func (c pageComplaints) read(line string) {
	if !slices.ContainsFunc(c.marks, func(mark string) bool { return strings.Contains(line, mark) }) || isLoginRejection(line) {
		return
	}
	var p cluster.Page
	if m := loggedPage.FindStringSubmatch(line); m != nil {
		block, _ := strconv.ParseUint(m[1], 10, 32)
		p = cluster.Page{File: m[2], Block: uint32(block)}
	}
	select {
	case c.to <- p:
	default:
	}
}
