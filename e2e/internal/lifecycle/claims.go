// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// The claims, as scenarios name them.
const (
	claimRedundant     = "redundant"
	claimRestorable    = "restorable"
	claimEncrypted     = "encrypted"
	claimConfiguration = "configuration"
	claimLag           = "lag"
	claimCommand       = "command"
	claimAdvice        = "advice"
)

// FalseClaim is a claim that failed its trial.
type FalseClaim struct {
	Claim string
	Err   error
}

func (e FalseClaim) Error() string { return fmt.Sprintf("the claim %q is false: %v", e.Claim, e.Err) }

// hold tries a claim, if the status makes it. A failure counts once the status has had its time to notice the last mishap.
func (w *world) hold(ctx context.Context, claim string, try func(context.Context) (made bool, err error)) error {
	for again := time.Tick(2 * time.Second); ; <-again {
		due := time.Now().After(w.noticedBy[claim])
		switch made, err := try(ctx); {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case !made:
			w.say("  not claimed")
			return err
		case err == nil:
			w.tried[claim]++
			return nil
		case due:
			return FalseClaim{claim, err}
		}
	}
}

func (w *world) TryClaim(ctx context.Context, claim string) error {
	return w.hold(ctx, claim, map[string]func(context.Context) (bool, error){
		claimRestorable: w.tryRestore, claimEncrypted: w.tryEncryption, claimConfiguration: w.tryConfiguration,
	}[claim])
}

// TryRedundancy cannot be repeated, so it first gives the status its time.
func (w *world) TryRedundancy(ctx context.Context, victim string) error {
	var d status.Doc
	if err := w.Poll(ctx, "the status to notice", func(ctx context.Context) (err error) {
		d, err = w.primaryStatus(ctx)
		return cmp.Or(err, harness.ErrorIf(d.Redundant && time.Now().Before(w.noticedBy[claimRedundant]), "it still has time"))
	}); err != nil {
		return err
	}
	return w.hold(ctx, claimRedundant, func(ctx context.Context) (bool, error) {
		if !d.Redundant {
			return false, nil
		}
		if victim == d.Primary && len(w.data) == len(w.Nodes()) {
			return true, w.surviveDiverged(ctx, d)
		}
		return true, w.survive(ctx, victim, d)
	})
}

// surviveDiverged loses a primary that has WAL of its own, as a busy one does. Its log proves that: the standbys may
// already be taking over, and then answer no query.
func (w *world) surviveDiverged(ctx context.Context, d status.Doc) error {
	discards := func() int {
		return strings.Count(harness.Logs(w.T, w.ContainerOf(d.Primary)), "transactions are discarded")
	}
	before := discards()
	if _, _, err := w.WriteCutOff(ctx, d.Primary); err != nil {
		return err
	}
	if err := w.survive(ctx, d.Primary, d); err != nil {
		return err
	}
	return harness.ErrorIf(discards() == before, d.Primary+" has discarded no transaction")
}

func (w *world) survive(ctx context.Context, victim string, d status.Doc) error {
	if err := w.Kill(ctx, "container", victim); err != nil {
		return err
	}
	switch { // the status says "yes, but" for these
	case d.Paused && len(w.data) == 2 && slices.Contains(w.data, victim):
		return w.rejoin(ctx, victim)
	case d.Paused && victim == d.Primary:
		if err := w.Poll(ctx, "a failover", func(ctx context.Context) error {
			_, err := w.Exec(ctx, w.OtherNode(victim), "pgquorum failover") // refused until Raft has a leader again
			return err
		}); err != nil {
			return err
		}
	}
	if err := w.Acked(ctx, 10); err != nil {
		return fmt.Errorf("without %s: %w", victim, err)
	}
	return w.rejoin(ctx, victim)
}

func (w *world) rejoin(ctx context.Context, victim string) error {
	if err := w.Start(ctx, victim); err != nil {
		return err
	}
	if err := w.Redundant(ctx); err != nil {
		return fmt.Errorf("%s does not rejoin: %w", victim, err)
	}
	return cmp.Or(w.Acked(ctx, 1), w.NoLoss(ctx))
}

// sameOn returns the nodes whose configuration doctor calls the same.
func (w *world) sameOn(ctx context.Context, primary string) (nodes []string, err error) {
	res, err := w.pgquorum(ctx, primary, "doctor --json")
	var checks []status.Check
	err = cmp.Or(err, json.Unmarshal([]byte(res.Stdout), &checks))
	for _, c := range checks {
		if rest, found := strings.CutPrefix(c.Text, "the same on "); found && c.Name == "settings" {
			list, _, _ := strings.Cut(rest, ".")
			nodes = strings.Split(list, ", ")
		}
	}
	return nodes, err
}

// tryConfiguration compares the values in force, and what happens to real logins. A setting that the status names as pending
// or raised may differ.
func (w *world) tryConfiguration(ctx context.Context) (made bool, err error) {
	var seen []string
	err = w.Poll(ctx, "the nodes to answer", func(ctx context.Context) error {
		d, err := w.primaryStatus(ctx)
		if err != nil {
			return err
		}
		names := []string{"work_mem", "max_connections", "jit", "huge_pages", "ssl", "shared_preload_libraries", "session_preload_libraries", ownSetting}
		for _, m := range d.Members {
			names = slices.DeleteFunc(names, func(name string) bool {
				return m.Config != nil && (slices.Contains(m.Config.PendingRestart, name) || m.Config.Raised[name] != 0)
			})
		}
		seen, err = w.sameOn(ctx, d.Primary)
		for i := 0; i < len(seen) && err == nil; i++ {
			seen[i], err = w.inForce(ctx, seen[i], names)
		}
		return err
	})
	if err == nil && len(slices.Compact(slices.Clone(seen))) > 1 {
		err = errors.New("the nodes have\n" + strings.Join(seen, "\n"))
	}
	return len(seen) > 0, err
}

func (w *world) inForce(ctx context.Context, node string, settings []string) (string, error) {
	text, err := w.query(ctx, node, "select string_agg(name || '=' || setting, ' ' order by name) from pg_settings where name = any ('{"+strings.Join(settings, ",")+"}')")
	for _, role := range guests {
		verdict, errLogin := w.access(ctx, node, role)
		text, err = text+" "+role+"="+verdict, cmp.Or(err, errLogin)
	}
	return text, err
}

// Redundant waits for the claim too. The harness would take a pair's joining node for a read replica.
func (w *world) Redundant(ctx context.Context) error {
	if err := w.ScenarioCluster.Redundant(ctx); err != nil {
		return err
	}
	return w.Poll(ctx, "the status to claim redundancy", func(ctx context.Context) error {
		d, err := w.primaryStatus(ctx)
		return cmp.Or(err, harness.ErrorIf(!d.Redundant, "it does not"))
	})
}

// AllClaims fails a status that always complains.
func (w *world) AllClaims(ctx context.Context) error {
	if err := w.Redundant(ctx); err != nil {
		return err
	}
	backups, keys, all := len(w.having(backupVariable)), len(w.having(keyVariable)), len(w.data)
	return w.Poll(ctx, "every claim to come back", func(ctx context.Context) error {
		d, err := w.primaryStatus(ctx)
		rollingOut := backups%all != 0 || keys%all != 0
		if rollingOut { // that is a problem until it ends
			d.Problems = slices.DeleteFunc(d.Problems, func(p cluster.Problem) bool { return strings.HasPrefix(string(p.Code), "backup_") })
		}
		switch trouble := d.Problems.Trouble(); {
		case err != nil:
			return err
		case trouble.Code != "":
			return fmt.Errorf("%s %s: %s", trouble.Node, trouble.Code, trouble)
		case rollingOut || backups == 0:
		case !restorable(d.Backups), keys == all && d.Backups.Encrypted != "" && d.Backups.EncryptedSince == "":
			return fmt.Errorf("the backups are %+v", d.Backups)
		}
		same, err := w.sameOn(ctx, d.Primary)
		return cmp.Or(err, harness.ErrorIf(!slices.Equal(same, w.data), "doctor does not call the configuration the same"))
	})
}
