// SPDX-License-Identifier: Apache-2.0

package scenario

import (
	"context"
	"errors"
)

// lifecycleWorld is a World in which an operator works, and which tries what the status claims.
type lifecycleWorld interface {
	BeginCommand(ctx context.Context, line, node string) error
	EndCommand(ctx context.Context, failure string) error
	Recreate(ctx context.Context, node, with string) error
	WriteNewSecrets()
	FinishRotation(ctx context.Context) error
	AwaitMode(ctx context.Context, mode string) error
	Move(ctx context.Context, node string) error
	RestoreCluster(ctx context.Context) error
	RestoreTable(ctx context.Context) error
	RestoreAndUndo(ctx context.Context) error
	LoseNodeDuring(ctx context.Context, command, step, victim string) error
	ServeWithWrongClock(ctx context.Context, node string) error
	ReplaceSecretFiles(ctx context.Context) error
	Mishap(ctx context.Context, kind, node string) error
	UndoMishaps(ctx context.Context) error
	FollowAdvice(ctx context.Context, code string) error
	TryRedundancy(ctx context.Context, victim string) error
	TryClaim(ctx context.Context, claim string) error
	AllClaims(ctx context.Context) error
	AddSite(ctx context.Context) error
	AwaitSite(ctx context.Context) error
	TradeSites(ctx context.Context, victim string) error
	LoseSite(ctx context.Context, victim string) error
}

func lifecycleStep(pattern, means string, call func(ctx context.Context, w lifecycleWorld, s Step, node string) error) stepKind {
	return stepKind{pattern: pattern, means: means, lifecycle: true, call: func(ctx context.Context, p *play, s Step) error {
		w, ok := p.w.(lifecycleWorld)
		if !ok {
			return errors.New("only make lifecycle plays this step")
		}
		return p.withNode(ctx, s.Node, func(node string) error { return call(ctx, w, s, node) })
	}}
}

// lifecycleSteps need the header line lifecycle.
var lifecycleSteps = []stepKind{
	lifecycleStep("run COMMAND", "runs a pgquorum command on some node; if it succeeds its effect must be there, and if it is refused nothing may have changed",
		func(ctx context.Context, w lifecycleWorld, s Step, _ string) error {
			if err := w.BeginCommand(ctx, s.Name, ""); err != nil {
				return err
			}
			return w.EndCommand(ctx, "")
		}),
	lifecycleStep("begin COMMAND [on NODE]", "starts a command, so that the next steps interrupt it",
		func(ctx context.Context, w lifecycleWorld, s Step, node string) error {
			return w.BeginCommand(ctx, s.Name, node)
		}),
	lifecycleStep("wait command [failing with TEXT]", "waits for that command, and checks it as `run` does; with a text, it must fail and say that",
		func(ctx context.Context, w lifecycleWorld, s Step, _ string) error {
			return w.EndCommand(ctx, s.Name)
		}),
	lifecycleStep("recreate NODE with image|backups|key|async|quorum", "replaces a container by one with the image under test, with backups, with their key, or with a durability mode",
		func(ctx context.Context, w lifecycleWorld, s Step, node string) error {
			return w.Recreate(ctx, node, s.Word)
		}),
	lifecycleStep("wait mode async|quorum", "waits until the status shows this durability mode; in quorum mode, commits must then wait for a standby",
		func(ctx context.Context, w lifecycleWorld, s Step, _ string) error {
			return w.AwaitMode(ctx, s.Word)
		}),
	lifecycleStep("overwrite secrets", "writes a new cluster secret and a new gateway key into their files",
		func(_ context.Context, w lifecycleWorld, _ Step, _ string) error {
			w.WriteNewSecrets()
			return nil
		}),
	lifecycleStep("finish rotation", "reloads on each node; once the status reports no rotation, all must use the new secrets, and none the old",
		func(ctx context.Context, w lifecycleWorld, _ Step, _ string) error {
			return w.FinishRotation(ctx)
		}),
	lifecycleStep("move NODE", "restarts a node at another IP address, while its name leads the others to the old one until they restart",
		func(ctx context.Context, w lifecycleWorld, _ Step, node string) error {
			return w.Move(ctx, node)
		}),
	lifecycleStep("replace cluster from backups", "stops all nodes, empties their volumes, and restores the latest state",
		func(ctx context.Context, w lifecycleWorld, _ Step, _ string) error {
			return w.RestoreCluster(ctx)
		}),
	lifecycleStep("bring table back", "drops a table, finds that moment, and loads its dump while no write fails",
		func(ctx context.Context, w lifecycleWorld, _ Step, _ string) error {
			return w.RestoreTable(ctx)
		}),
	lifecycleStep("go back and forth", "restores the running cluster to a moment ago, checks its rows, and undoes that",
		func(ctx context.Context, w lifecycleWorld, _ Step, _ string) error {
			return w.RestoreAndUndo(ctx)
		}),
	lifecycleStep("interrupt restore|restore-undo|upgrade|upgrade-undo at KIND [losing NODE]",
		"loses a node with its disk at `preparing`, `prepared` (neither in an undo), `stopped`, `first-copy`, `cloning` or `second-copy`, by default the node that takes the step; writes must return, at the latest by the status's advice",
		func(ctx context.Context, w lifecycleWorld, s Step, node string) error {
			return w.LoseNodeDuring(ctx, s.Word, s.Name, node)
		}),
	lifecycleStep("serve with wrong clock on NODE",
		"makes a node the primary while its clock is two hours ahead; a dump of a later time must have its commits, or be refused",
		func(ctx context.Context, w lifecycleWorld, _ Step, node string) error {
			return w.ServeWithWrongClock(ctx, node)
		}),
	lifecycleStep("replace secret files",
		"saves new secrets as new files, and follows the advice of `reload`; each restarted node must rejoin",
		func(ctx context.Context, w lifecycleWorld, _ Step, _ string) error {
			return w.ReplaceSecretFiles(ctx)
		}),
	lifecycleStep("mishap own-store|dropped-key on NODE",
		"recreates a standby with a backup directory or a backup key of its own, which the status must name",
		func(ctx context.Context, w lifecycleWorld, s Step, node string) error {
			return w.Mishap(ctx, s.Word, node)
		}),
	lifecycleStep("mishap locked-store|lost-rollback|bad-index",
		"keeps all nodes out of the store, deletes the old data after a restore, or damages the same index on all nodes",
		func(ctx context.Context, w lifecycleWorld, s Step, _ string) error {
			return w.Mishap(ctx, s.Word, "")
		}),
	lifecycleStep("mishap stray-file|full-disk|bad-page|own-setting|own-rule on NODE", "gives a node a file that PostgreSQL cannot read, a full disk, a damaged page that a scrub then meets, or a setting or access rule that was edited there",
		func(ctx context.Context, w lifecycleWorld, s Step, node string) error {
			return w.Mishap(ctx, s.Word, node)
		}),
	lifecycleStep("mishap full-pools|lost-store|lost-wal|lost-base", "takes every connection of any primary, or deletes all backups, a WAL segment, or part of a base backup",
		func(ctx context.Context, w lifecycleWorld, s Step, _ string) error {
			return w.Mishap(ctx, s.Word, "")
		}),
	lifecycleStep("undo mishaps", "ends them all, but brings no deleted object back",
		func(ctx context.Context, w lifecycleWorld, _ Step, _ string) error {
			return w.UndoMishaps(ctx)
		}),
	lifecycleStep("follow advice [for KIND]", "runs the command of each problem that has one, which must then end; with a code, first waits for that problem",
		func(ctx context.Context, w lifecycleWorld, s Step, _ string) error {
			return w.FollowAdvice(ctx, s.Name)
		}),
	lifecycleStep("expect claim redundant without NODE", "if the status claims redundancy, kills the node: writes must go on, no row may be lost, and it must rejoin",
		func(ctx context.Context, w lifecycleWorld, _ Step, node string) error {
			return w.TryRedundancy(ctx, node)
		}),
	lifecycleStep("expect claim restorable|encrypted|configuration", "if the status makes this claim, restores from a copy of the store, reads its objects, or compares settings and logins on all nodes",
		func(ctx context.Context, w lifecycleWorld, s Step, _ string) error {
			return w.TryClaim(ctx, s.Word)
		}),
	lifecycleStep("add second site",
		"starts a standby cluster of three nodes, and gives each site the other's address",
		func(ctx context.Context, w lifecycleWorld, _ Step, _ string) error {
			return w.AddSite(ctx)
		}),
	lifecycleStep("wait second site",
		"waits until the standby cluster has every row, and runs `reinit` where a node advises that",
		func(ctx context.Context, w lifecycleWorld, _ Step, _ string) error {
			return w.AwaitSite(ctx)
		}),
	lifecycleStep("trade sites killing nobody|absent-standby|stopping-primary|stopping-site|changing-site|both-sites|promoting-node|promoting-site|recovering-founder|recovered-founder|attaching-site",
		"demotes the site that writes and promotes the other, with a kill at that step: no row, setting or key may be lost, and the two may never both write",
		func(ctx context.Context, w lifecycleWorld, s Step, _ string) error {
			return w.TradeSites(ctx, s.Word)
		}),
	lifecycleStep("lose site killing nobody|rewinding-node",
		"lets the standby cluster lag, kills the other site and promotes: only rows within the reported lag may be lost, and the lost site must come back as the standby and save them",
		func(ctx context.Context, w lifecycleWorld, s Step, _ string) error {
			return w.LoseSite(ctx, s.Word)
		}),
	lifecycleStep("wait claims", "waits until the status makes every claim that applies, and names no serious problem",
		func(ctx context.Context, w lifecycleWorld, _ Step, _ string) error {
			return w.AllClaims(ctx)
		}),
}

func (p *parser) lifecycle(rest string, _ []string) string {
	p.s.Lifecycle, p.s.Only, p.s.Why = true, Containers, "it is for make lifecycle"
	p.s.FromRelease, p.s.FromOlderMajor = rest == "from release", rest == "from older major"
	if rest != "" && !p.s.FromRelease && !p.s.FromOlderMajor {
		return "write lifecycle, lifecycle from release, or lifecycle from older major"
	}
	return ""
}
