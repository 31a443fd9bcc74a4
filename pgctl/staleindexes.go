// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/indexcheck"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/versions"
)

// Some extensions write no WAL for their indexes, so those are stale on a primary that has been a standby (PROTOCOL 8.6.a).
// Package indexcheck takes them out of use, and rebuilds them. This file connects it to the server.

// WithdrawStaleIndexes takes them out of use on a primary that is about to admit clients, and names them. That takes a
// login to every database, which a failover is spared if the image has none of those extensions.
func (p *Postgres) WithdrawStaleIndexes(ctx context.Context) (string, error) {
	if !p.mayHaveExtension(versions.UnreplicatedExtensions()) {
		return "", nil
	}
	withdrawn, err := p.stale.Withdraw(ctx)
	if err != nil {
		return "", fmt.Errorf("take stale indexes out of use (PGQUORUM_REINDEX=off admits clients without that): %w", err)
	}
	return withdrawn, nil
}

// StaleIndexes returns the present state of a primary's stale indexes.
func (p *Postgres) StaleIndexes(ctx context.Context) (indexcheck.StaleReport, error) {
	if !p.mayHaveExtension(versions.UnreplicatedExtensions()) {
		return indexcheck.StaleReport{}, nil
	}
	return p.stale.Pending(ctx)
}

// reviewStaleIndexes is their part of CompareVersions.
func (p *Postgres) reviewStaleIndexes(ctx context.Context, job indexcheck.Job, found *versions.Findings, progress func(string)) (indexcheck.StaleReport, error) {
	rebuild := indexcheck.RebuildNone
	switch {
	case job.Epoch == 0: // a standby
		return indexcheck.StaleReport{}, nil
	case job.Rebuild:
		rebuild = indexcheck.RebuildAll
	case job.Withdrawn:
		rebuild = indexcheck.RebuildWithdrawn
	}
	return p.stale.Review(ctx, len(found.Unreplicated) > 0, rebuild, progress)
}

// mayHaveExtension is false if the server surely has the control file of none of these extensions.
func (p *Postgres) mayHaveExtension(names []string) bool {
	_, programs, err := p.findProgram("postgres")
	if err != nil {
		return true
	}
	share := kit.ShareDir(programs.Bin, p.dataMajor())
	if share == "" || p.config.UserSettings()["extension_control_path"] != "" {
		return true
	}
	return slices.ContainsFunc(names, func(name string) bool { return fsinfo.Resolves(filepath.Join(share, "extension", name+".control")) })
}

// isUnusableDatabase reports whether an error shows that nobody can log in to a database, or that its catalogs are damaged.
func isUnusableDatabase(err error) bool {
	const systemError, internalError = "58", "XX" // classes of SQLSTATEs
	code := sqlState(err)
	return errors.Is(err, errLoginsBlocked) || strings.HasPrefix(code, systemError) || strings.HasPrefix(code, internalError)
}
