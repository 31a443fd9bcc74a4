// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/pgquorum/pgquorum/pgctl/upgrade/versions"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// After pg_upgrade the planner lacks statistics, and queries may be very slow until ANALYZE has run. The primary does
// that while it serves. It may be replaced meanwhile, so the unfinished work is marked in the catalog, which
// replicates.

// statisticsMarker is the comment on our role from an upgrade until its statistics are collected, so that the next
// primary knows too. It is stored in the catalog, so it must not change.
const statisticsMarker = "statistics are missing since an upgrade"

// CollectStatistics collects those that pg_upgrade did not carry over, if they are still missing. upgraded says that they
// are, whatever the data records.
func (p *Postgres) CollectStatistics(ctx context.Context, upgraded bool) error {
	marker := versions.Marker{Ask: p.queryDatabase, Role: p.markedRole(conf.LocalRole), Text: statisticsMarker, File: p.stateFile("unanalyzed")}
	wasInterrupted, err := marker.IsSet(ctx)
	switch {
	case err != nil:
	case wasInterrupted:
		err = p.vacuumdb(ctx, "--analyze-only") // the first stages would replace good statistics by coarse ones
	case !upgraded:
		return nil
	default:
		if err = marker.Set(ctx); err == nil {
			err = p.Analyze(ctx)
		}
	}
	if err != nil {
		return err
	}
	return marker.Clear(ctx)
}

// Analyze collects the statistics that pg_upgrade did not carry over: all of them before Postgres 18, and few since.
func (p *Postgres) Analyze(ctx context.Context) error { return p.vacuumdb(ctx, "--analyze-in-stages") }

func (p *Postgres) vacuumdb(ctx context.Context, mode string) error {
	s := p.Local()
	args := []string{"--host=" + s.Dir, "--port=" + strconv.Itoa(s.Port), "--username=" + s.Role, "--no-password", "--all", mode}
	if pgmajors.UpgradeKeepsStatistics.In(p.dataMajor()) {
		args = append(args, "--missing-stats-only")
	}
	env := append(slices.Clone(p.env), p.plainSessionEnv(), "PGAPPNAME="+applicationPrefix+"analyze")
	if p.opt.OSUser == "" || p.opt.InPlace != nil { // otherwise peer authentication works
		env = append(env, "PGPASSWORD="+s.Password)
	}
	for {
		before := p.sessions.evictions.Load()
		_, err := p.runTool(ctx, toolSpec{name: "vacuumdb", args: args, env: env})
		if err == nil {
			return nil
		}
		// If the counter has changed, we may have ended its session, to let somebody drop or copy that database.
		if ctx.Err() != nil || p.sessions.evictions.Load() == before {
			return fmt.Errorf("collect statistics: %w", err)
		}
	}
}
