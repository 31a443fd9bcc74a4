// SPDX-License-Identifier: Apache-2.0

package pgremote

import (
	"cmp"
	"context"
	"encoding/base64"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// A "standby cluster" follows another server, its source, and should behave like that once it is promoted. But WAL does
// not carry configuration, and a base backup lacks the files outside the data directory. So the settings and rules are
// read over SQL, as far as the role's privileges allow. If the source is a pgquorum node, its generated files are
// skipped in favour of the user's.

// Setting is a row of pg_settings.
type Setting struct{ Name, Value, Source, File string }

// Config is what a server shows of its configuration (PROTOCOL 23.8).
type Config struct {
	Settings     []Setting                     // nil: the role may not read them all
	Rules        map[cluster.ConfigFile]string // with their includes; absent if the role may not read them
	RulesOutside bool                          // a base backup lacks the pg_hba.conf in force
	PGQuorum     bool                          // the server is a node of a pgquorum cluster
	Slots        []string                      // of its users
	Store        []byte                        // the content of StoreFile; nil: none, or the role may not read it
}

// StoreFile, in the data directory of a pgquorum node that is followed, has its key-value store. It is in base64, which
// is valid text in any database's encoding.
const StoreFile = "pgquorum.store"

// settingsSQL runs without our options, which would hide some of the server's values. So it must not depend on search_path.
const settingsSQL = `SELECT name, pg_catalog.current_setting(name), source, sourcefile FROM pg_catalog.pg_settings`

// Config reads a server's configuration.
func (u URL) Config(ctx context.Context, h Host) (c Config, err error) {
	s, err := u.connectWith(ctx, h, sessionName, u.Database, "-c role=none")
	if err != nil {
		return c, err
	}
	defer s.Close()
	rows, err := s.query(ctx, settingsSQL+"; SET search_path = "+conf.SearchPath)
	if err != nil {
		return c, err
	}
	// The facts are: a setting that only pgquorum has; whether the role may call pg_read_file; whether it may do so
	// outside the data directory; the users' slots; and whether it may call pg_ls_dir.
	facts, err := s.row(ctx, `SELECT current_setting('`+conf.SyncCommitMirror+`', true), has_function_privilege('pg_read_file(text)', 'execute'),
		pg_has_role('pg_read_server_files', 'usage'), (SELECT string_agg(slot_name, ' ' ORDER BY slot_name) FROM pg_replication_slots
		WHERE NOT temporary AND slot_name !~ '^pgq(uorum)?_'), has_function_privilege('pg_ls_dir(text)', 'execute')`, 5)
	if err != nil {
		return c, err
	}
	c.PGQuorum, c.Slots = facts[0] != "", strings.Fields(facts[3])
	values := map[string]string{}
	for _, r := range rows {
		values[r[0]] = r[1]
	}
	data := values["data_directory"]
	if data == "" { // it is hidden from a role without pg_read_all_settings
		return c, nil
	}
	for _, r := range rows {
		if generated := c.PGQuorum && path.Dir(r[3]) == path.Dir(values["config_file"]); !generated {
			c.Settings = append(c.Settings, Setting{r[0], r[1], r[2], r[3]})
		}
	}
	paths := map[cluster.ConfigFile]string{cluster.FileHBA: values["hba_file"], cluster.FileIdent: values["ident_file"]}
	if c.PGQuorum { // those are generated from these
		paths = map[cluster.ConfigFile]string{cluster.FileHBA: path.Join(data, "pg_hba.conf"), cluster.FileIdent: path.Join(data, "pg_ident.conf")}
	}
	c.RulesOutside = paths[cluster.FileHBA] != path.Join(data, "pg_hba.conf")
	if c.PGQuorum && facts[4] == "t" {
		// This file shows that the source has taken over a single server's data. The "good" files are its copies of the
		// last rules that have worked.
		record, err := s.query(ctx, "SELECT f FROM pg_ls_dir('.') f WHERE f = '"+adopted.File+"'")
		if err != nil {
			return c, err
		}
		if len(record) > 0 { // its settings may name other files, of which these are copies
			paths = map[cluster.ConfigFile]string{cluster.FileHBA: path.Join(data, confsync.GoodHBAFile), cluster.FileIdent: path.Join(data, confsync.GoodIdentFile)}
		}
	}
	if facts[1] == "t" && (facts[2] == "t" || strings.HasPrefix(paths[cluster.FileHBA], data+"/")) { // a refusal would fill the server's log
		c.Rules = readRules(func(sql string) ([][]string, error) { return s.query(ctx, sql) }, paths)
	}
	if c.PGQuorum && facts[1] == "t" && facts[4] == "t" {
		c.Store, err = s.readStore(ctx)
	}
	return c, cmp.Or(err, ctx.Err())
}

func (s *Session) readStore(ctx context.Context) ([]byte, error) {
	rows, err := s.query(ctx, "SELECT pg_read_file(f) FROM pg_ls_dir('.') f WHERE f = '"+StoreFile+"'")
	if len(rows) == 0 {
		return nil, err
	}
	return base64.StdEncoding.DecodeString(rows[0][0])
}

// readRules leaves out a file of which any part cannot be read: that part may reject somebody.
func readRules(query func(string) ([][]string, error), paths map[cluster.ConfigFile]string) map[cluster.ConfigFile]string {
	rules := map[cluster.ConfigFile]string{}
	for file, name := range paths {
		files := &serverFiles{query: query}
		text, err := files.ReadFile(name)
		flat := (&confsync.Files{Source: files}).FlatRules(name, string(text))
		if err == nil && !files.failed {
			rules[file] = confsync.ToText(flat)
		}
	}
	return rules
}

// serverFiles is a conf.Source on another server.
type serverFiles struct {
	query  func(string) ([][]string, error)
	failed bool
}

func (f *serverFiles) ReadFile(name string) ([]byte, error) {
	text, err := f.call("pg_read_file", name)
	return []byte(strings.Join(text, "")), err
}

func (f *serverFiles) List(dir string) ([]string, error) { return f.call("pg_ls_dir", dir) }

func (f *serverFiles) call(function, name string) ([]string, error) {
	rows, err := f.query("SELECT " + function + "(" + conf.QuoteLiteral(name) + "::text)")
	if sqlState(err) == "58P01" { // undefined_file
		return nil, fs.ErrNotExist
	}
	f.failed = f.failed || err != nil
	return slices.Concat(rows...), err
}
