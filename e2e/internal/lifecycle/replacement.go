// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// olderMajor is the version of Postgres from which a life may upgrade.
const olderMajor = "15"

// replacement is a restore or a major upgrade: a command that replaces the cluster's data, and keeps a rollback copy.
type replacement struct {
	*world
	op, line string
	target   time.Time // every outcome has the commits until then
	marker   string    // a table from after the target
	began    time.Time // the old data has the commits until then
}

func (w *world) planReplacement(op string) replacement {
	w.WaitForWrite()
	r := replacement{world: w, op: op, line: "pgquorum " + op, target: time.Now(), marker: fmt.Sprint("marker_", w.random.Uint32())}
	if op == string(cluster.OpRestore) {
		r.line += " --may-lose-commits --at " + r.target.UTC().Format(time.RFC3339Nano)
	}
	w.MustSQL(w.PrimaryNode(), "create table "+r.marker+" ()")
	w.WaitForWrite()
	r.began = time.Now()
	return r
}

func (r replacement) undoLine() string { return "pgquorum " + r.op + " --undo --may-lose-commits" }

func (r replacement) run(ctx context.Context) error {
	if _, err := r.Exec(ctx, r.PrimaryNode(), r.line); err != nil {
		return err
	}
	return r.Redundant(ctx)
}

// LoseNodeDuring loses a node with its disk at a step of a command. For "", that is the node which takes the step.
func (w *world) LoseNodeDuring(ctx context.Context, command, step, victim string) error {
	op, undo := strings.CutSuffix(command, "-undo")
	r := w.planReplacement(op)
	line := r.line
	if undo {
		if err := r.run(ctx); err != nil {
			return err
		}
		line = r.undoLine()
	}
	if err := w.wipeAtStep(ctx, line, step, victim); err != nil {
		return err
	}
	confirmedLoss, err := w.regainPrimary(ctx)
	if err != nil {
		return err
	}
	switch restored := w.MustSQL(w.PrimaryNode(), "select to_regclass('"+r.marker+"') is null") == "t"; {
	case restored && op == string(cluster.OpRestore):
		w.Ledger.GiveUp(r.target)
	case undo || confirmedLoss:
		w.Ledger.GiveUp(r.began)
	}
	for _, node := range w.Nodes() {
		if err := w.Recreate(ctx, node, ""); err != nil { // it leaves a running node alone
			return err
		}
	}
	if err := w.Redundant(ctx); err != nil {
		return err
	}
	return cmp.Or(r.finish(ctx), w.NoLoss(ctx))
}

// finish leaves no rollback copy. It repeats an upgrade that has not lasted, because other steps need the image's version.
func (r replacement) finish(ctx context.Context) error {
	if r.op == string(cluster.OpUpgrade) && r.MustSQL(r.PrimaryNode(), harness.MajorVersionSQL) == olderMajor {
		if err := r.run(ctx); err != nil {
			return err
		}
	}
	d, err := r.primaryStatus(ctx)
	if err == nil && d.Restore+d.Upgrade != "" {
		_, err = r.Exec(ctx, d.Primary, "pgquorum "+r.op+" --finish")
	}
	return err
}

func (w *world) wipeAtStep(ctx context.Context, line, step, victim string) error {
	primary, pids := w.PrimaryNode(), map[string]int{}
	for _, node := range w.Nodes() {
		state, err := w.ContainerOf(node).State(ctx)
		if err != nil {
			return err
		}
		pids[node] = state.Pid
	}
	nodeAtStep := w.stepDetectors(primary)[step]
	if nodeAtStep == nil {
		return fmt.Errorf("there is no step %q", step)
	}
	if err := w.Poll(ctx, "earlier commands to leave no files", func(context.Context) error {
		return harness.ErrorIf(nodeAtStep() != "", "a node is at the step already")
	}); err != nil {
		return err
	}
	var running sync.WaitGroup
	defer running.Wait()
	watching, stop := context.WithTimeout(ctx, w.StepTimeout)
	defer stop()
	running.Go(func() {
		if _, err := w.Exec(watching, primary, line); err != nil && watching.Err() == nil {
			w.say("  " + err.Error())
			stop()
		}
	})
	at := ""
	for tick := time.Tick(2 * time.Millisecond); at == ""; at = nodeAtStep() {
		<-tick
		if watching.Err() != nil {
			return fmt.Errorf("%s has not reached the step", line)
		}
	}
	victim = cmp.Or(victim, at)
	err := syscall.Kill(pids[victim], syscall.SIGSTOP) // Docker takes longer than some steps do
	w.say(fmt.Sprintf("  %s is lost; %s was the primary, and %s is at the step", victim, primary, at))
	return cmp.Or(err, w.Wipe(ctx, victim))
}

// stepDetectors returns, for each of replacementSteps, a function that names the node whose volume shows it, or "".
func (w *world) stepDetectors(primary string) map[string]func() string {
	before := map[string]os.FileInfo{}
	for _, node := range w.data {
		before[node], _ = os.Stat(w.dataFile(node, "PG_VERSION"))
	}
	var swapped []string // in order
	nthSwapped := func(n int) func() string {
		return func() string {
			for node, old := range before {
				if now, err := os.Stat(w.dataFile(node, "PG_VERSION")); err == nil && !os.SameFile(old, now) {
					swapped = append(swapped, node)
					delete(before, node)
				}
			}
			if len(swapped) < n {
				return ""
			}
			return swapped[n-1]
		}
	}
	return map[string]func() string{
		"preparing": func() string { return cmp.Or(w.nodeWithFile("*/*.restore"), w.nodeWithFile("*/*.upgrade")) },
		"prepared":  func() string { return w.nodeWithFile("pgquorum/other.json") },
		"stopped": func() string {
			if modified(w.dataFile(primary, "postmaster.pid")).IsZero() {
				return primary
			}
			return ""
		},
		"first-copy":  nthSwapped(1),
		"cloning":     func() string { return w.nodeWithFile("*/*.clone*") },
		"second-copy": nthSwapped(2),
	}
}

func (w *world) nodeWithFile(pattern string) string {
	for _, node := range w.data {
		if found, _ := filepath.Glob(filepath.Join(w.options.Volumes[node], pattern)); len(found) > 0 {
			return node
		}
	}
	return ""
}

// loseRollbackCopy restores, and deletes the old data by hand. The undo must then be refused.
func (w *world) loseRollbackCopy(ctx context.Context) error {
	r := w.planReplacement(string(cluster.OpRestore))
	keeper := w.PrimaryNode()
	if err := r.run(ctx); err != nil {
		return err
	}
	w.Ledger.GiveUp(r.target)
	w.ExecAsPostgres(keeper, harness.FindData+`rm -r "$PGDATA".way-back*`)
	if _, err := w.Exec(ctx, keeper, r.undoLine()); err == nil {
		return FalseClaim{claimCommand, fmt.Errorf("the undo succeeds without the data of %s", keeper)}
	}
	w.undo = append(w.undo, func(ctx context.Context) error {
		if err := w.Redundant(ctx); err != nil {
			return err
		}
		return w.FollowAdvice(ctx, string(cluster.ProblemRollbackLost))
	})
	return cmp.Or(w.Acked(ctx, 1), w.Redundant(ctx))
}

// leaveOlderImage gives the nodes the image under test, which runs the older data until an upgrade.
func (w *world) leaveOlderImage() {
	for _, node := range w.data {
		w.MustExec(node, "pgquorum kit")
	}
	for node := range w.images {
		w.images[node] = w.image
	}
	w.options.Image = w.image
	w.Must(w.UpWithOptions(w.Ctx, w.options, w.Nodes()...))
	w.Must(w.Redundant(w.Ctx))
}
