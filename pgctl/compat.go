// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"path/filepath"
	"time"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/collate"
	"github.com/pgquorum/pgquorum/pgctl/data/hacleanup"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/indexcheck"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/versions"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// Nodes may run different images on copies of the same data. An image that lacks a library or an extension fails
// queries, and one whose C library or ICU sorts differently makes indexes on text return wrong results. This file
// compares the image with what the data records, so that such data is not taken over unnoticed, and elections can
// prefer a node that fits (PROTOCOL 5.4.e).

// CollationMismatch names the databases of a stopped data directory whose collation versions differ from this image's,
// or returns "".
func (p *Postgres) CollationMismatch(ctx context.Context, dir string) (string, error) {
	return collate.Mismatches(dir, p.stateFile("compare"), func(args []string, input string) (string, error) {
		return p.runTool(ctx, toolSpec{name: "postgres", args: args, env: p.envWithUserName(), input: input})
	})
}

// MissingLibraries names the shared_preload_libraries of a data directory that this image lacks, or returns "".
func (p *Postgres) MissingLibraries(dir string) string {
	return p.findLibraries(p.config.SettingsIn(dir)).Problem()
}

func (p *Postgres) findLibraries(set map[string]string) hacleanup.Preloads {
	_, programs, err := p.findProgram("postgres")
	if err != nil {
		return hacleanup.Preloads{}
	}
	lib := kit.LibDir(programs.Bin)
	if lib == "" || set["dynamic_library_path"] != "" { // Postgres itself will report it
		return hacleanup.Preloads{}
	}
	return hacleanup.FindLibraries(set["shared_preload_libraries"], func(name string) bool { return fsinfo.Resolves(filepath.Join(lib, name+".so")) })
}

// compareLimit bounds the comparison of versions. Checking indexes may take much longer.
const compareLimit = 10 * time.Minute

// CompareVersions compares the extension and collation versions of the data with this image, and finds indexes that
// standbys do not have. If collations differ, it checks the indexes on collatable columns. It opens one short session
// per query.
func (p *Postgres) CompareVersions(ctx context.Context, job indexcheck.Job, progress func(string)) (versions.Findings, indexcheck.Result, error) {
	first, cancel := context.WithTimeout(ctx, compareLimit)
	defer cancel()
	found, err := versions.Compare(first, p.queryDatabase)
	if err != nil {
		return found, indexcheck.Result{}, err
	}
	// Lowered lists the overrides of synchronous_commit.
	if p.config.SyncCommit() != "on" { // in async mode no commit waits
		found.Lowered = nil
	}
	stale, err := p.reviewStaleIndexes(ctx, job, &found, progress)
	if err != nil {
		return found, indexcheck.Result{}, err
	}
	indexes, err := indexcheck.Check(ctx, indexcheck.Params{
		Ask: p.queryDatabase, File: filepath.Join(p.opt.StateDir, "sorted.json"), Role: p.markedRole(conf.QuoteIdent(p.opt.ReplUser)), Tell: progress, Job: job,
	}, &found)
	indexes.Stale, indexes.Withdrawn, indexes.Obstacle = stale.InUse, stale.Withdrawn, stale.Obstacle
	return found, indexes, err
}
