// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/hacleanup"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// Before a node copies an outside server, which may take hours, it checks that its image could run that data: the same
// major version, the libraries, extensions and collation versions (PROTOCOL 23.2). Only Postgres can tell the last two,
// and there is no data yet, so a throwaway database is created and asked in single-user mode.

var surveyAnswer = regexp.MustCompile(`= "pgquorum (extension|\d+) ([^"]*)"`)

// imageAnswer is what an empty database has answered.
type imageAnswer struct{ script, output string }

// SurveyImage finds out what this image has of the things that another server needs. It asks an empty database, which it
// deletes afterwards.
func (p *Postgres) SurveyImage(ctx context.Context, of pgremote.Survey) (pgremote.Image, error) {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	here := pgremote.Image{Major: p.imageMajor, Collations: map[pgremote.Locale]string{}}
	if of.Major != here.Major {
		return here, nil
	}
	if lib := kit.LibDir(p.opt.BinDir); lib != "" {
		preload := cmp.Or(p.config.UserSettings()["shared_preload_libraries"], of.Libraries)
		here.MissingLibraries = hacleanup.FindLibraries(preload, func(name string) bool { return fsinfo.Resolves(filepath.Join(lib, name+".so")) }).Problem()
	}
	var script strings.Builder
	script.WriteString("SELECT 'pgquorum extension ' || name FROM pg_available_extensions\n")
	for i, c := range of.Collations {
		provider := map[string]string{"c": "libc", "i": "icu", "b": "builtin"}[c.Provider]
		fmt.Fprintf(&script, "CREATE COLLATION c%d (provider = %s, locale = %s)\n", i, provider, conf.QuoteLiteral(strings.ReplaceAll(c.Name, "\n", " ")))
		fmt.Fprintf(&script, "SELECT concat('pgquorum %d ', collversion) FROM pg_collation WHERE collname = 'c%[1]d'\n", i)
	}
	if p.surveyed.script != script.String() { // a node asks again and again while its source is being corrected
		out, err := p.askEmptyDatabase(ctx, script.String())
		if err != nil {
			return here, fmt.Errorf("examine this image: %w", err)
		}
		p.surveyed = imageAnswer{script.String(), out}
	}
	for _, m := range surveyAnswer.FindAllStringSubmatch(p.surveyed.output, -1) {
		if i, err := strconv.Atoi(m[1]); err == nil && i < len(of.Collations) {
			here.Collations[of.Collations[i].Locale] = m[2]
		} else {
			here.Extensions = append(here.Extensions, m[2])
		}
	}
	return here, nil
}

// askEmptyDatabase runs one statement per line, and goes on after errors.
func (p *Postgres) askEmptyDatabase(ctx context.Context, script string) (out string, err error) {
	dir := p.stateFile("compare")
	if err := os.RemoveAll(dir); err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if _, err := p.runTool(ctx, toolSpec{name: "initdb", args: []string{"--no-sync", "--no-locale", "--encoding=UTF8", "--auth=reject", dir}}); err != nil {
		return "", err
	}
	return p.runTool(ctx, toolSpec{name: "postgres", args: []string{"--single", "-F", "-D", dir, "template1"}, input: script})
}
