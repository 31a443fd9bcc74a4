// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/data/restored"
)

// Replay recovers a backup in a single-user server that does not read its configuration files. But recovery depends
// on some settings: WAL of an extension needs its library preloaded, and prepared transactions need room. These may
// have changed during the replayed period, so the server gets all libraries and the highest limits of that period.

// Replay extracts the base backup into d, recovers it to the target, and returns the output of the statements in input.
// program is the pgquorum binary. The result is not synced: see restored.Dir.Query.
func (p *RestorePlan) Replay(ctx context.Context, d *restored.Dir, program, input string) (out string, err error) {
	if d.Needs, err = p.Needs(ctx); err != nil {
		return "", err
	}
	count := p.Steps.Begin("downloading the base backup")
	if _, err := p.extract(ctx, d.Path, d.PlaceTablespace, func(bytes int64) { count(bytes, p.Base.Bytes) }); err != nil {
		return "", err
	}
	if err := d.Prepare(ctx); err != nil {
		return "", err
	}
	settings, done, err := p.StartRecovery(ctx, d.Path, program)
	if err != nil {
		return "", err
	}
	out, err = d.QueryAny(ctx, input, settings...)
	return out, cmp.Or(done(), err) // after damage, Postgres' own message would mislead
}

// Needs returns the libraries and limits of the whole period that is replayed (PROTOCOL 19.9).
func (p *RestorePlan) Needs(ctx context.Context) (n restored.Needs, err error) {
	all, err := p.Line.listConfigs(ctx)
	if err != nil {
		return n, fmt.Errorf("read the configuration of the backup: %w", err)
	}
	last := versionInForce(all, p.Time)
	first := max(0, min(last, versionInForce(all, p.Base.Began)))
	for _, stored := range slices.Backward(all[first : last+1]) { // some libraries insist on their place, so the target's order counts
		v, _, err := p.Line.readConfig(ctx, stored) // Config warns of a damaged one
		if err != nil {
			return n, fmt.Errorf("read the configuration of the backup: %w", err)
		}
		addReplayNeeds(&n, v.Values)
	}
	n.Add(restored.Preload, p.Base.Libraries)
	for _, b := range p.bases { // only they tell of a library in the server's arguments
		if b.End.LSN > p.Base.End.LSN {
			n.Add(restored.Preload, b.Libraries)
			break
		}
	}
	// Limits may have been set in the server's arguments too, which the stored configuration does not show.
	n.AllowForArguments(p.Line.Postgres)
	return n, nil
}

func addReplayNeeds(n *restored.Needs, values cluster.ConfigValues) {
	for _, name := range restored.Names {
		if value := values.Setting(name); value != nil {
			n.Add(name, *value)
		}
	}
}

// preloadsMoreThan reports whether the server in dataDir was started after a base backup began, with a library in its arguments
// that the backup lacks. The stored configuration has no arguments, so only a new base backup can record it.
func preloadsMoreThan(dataDir string, b BaseBackup) bool {
	file := filepath.Join(dataDir, "postmaster.opts")
	if info, err := os.Stat(file); err != nil || !info.ModTime().After(b.Began) || info.ModTime().After(time.Now()) {
		return false
	}
	text, _ := os.ReadFile(file)
	list := ""
	for argument := range strings.SplitSeq(strings.TrimSuffix(string(text), "\"\n"), `" "`) {
		name, value, _ := strings.Cut(argument, "=")
		if strings.HasSuffix(strings.ReplaceAll(strings.ToLower(name), "-", "_"), restored.Preload) {
			list = value
		}
	}
	return len(restored.LibrariesBeyond(list, b.Libraries)) > 0
}
