// SPDX-License-Identifier: Apache-2.0

//go:build contract

package follow

import (
	"context"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/internal/proc"
)

// kill is the death of the node's container. Goroutines cannot be killed, so the volume is taken away while they end:
// nothing that they clean up reaches it.
func (n *node) kill() {
	n.t.Helper()
	if n.pg == nil {
		return
	}
	away := n.volume + ".away"
	n.must(os.Rename(n.volume, away))
	close(n.procs.dead)
	n.must(n.pg.Kill())
	n.endWork()
	n.must(n.pg.Gone(context.Background()))
	if n.Follower != nil {
		n.source.close()
	}
	n.pg.Close()
	n.pg, n.Follower = nil, nil
	n.must(os.RemoveAll(n.volume))
	n.must(os.Rename(away, n.volume))
}

// holdAt calls trigger, and returns when the node is about to start a program. The node stays there until it is killed.
func (n *node) holdAt(step program, trigger func()) proc.Spec {
	n.t.Helper()
	n.procs.mu.Lock()
	n.procs.holdAt = step
	n.procs.mu.Unlock()
	trigger()
	n.await(n.db.Name+" starts the "+string(step), func() (any, bool) { return n.report(), len(n.procs.held) > 0 })
	return <-n.procs.held
}

// startUntil starts the node, and holds it at a program.
func (n *node) startUntil(step program) proc.Spec {
	n.t.Helper()
	n.boot()
	return n.holdAt(step, func() { n.work(n.followSource) })
}

// killAfter runs the held program to its end, and kills the node before it learns of that.
func (n *node) killAfter(held proc.Spec) {
	n.t.Helper()
	n.must(n.children.Run(n.t.Context(), held))
	n.kill()
}

// killDuringCopy kills the node when the held pg_basebackup has begun to write. At its lowest rate, that would go on for
// more than ten minutes.
func (n *node) killDuringCopy(held proc.Spec) {
	n.t.Helper()
	held.Args = append(held.Args, "--max-rate=32k")
	_, err := n.procs.Start(held)
	n.must(err)
	clone := n.disk().Plan.Clone
	n.await("the copy begins", func() (any, bool) {
		_, err := os.Stat(filepath.Join(clone, "backup_label"))
		return err, err == nil
	})
	n.kill()
	if !exists(clone, "backup_label") || exists(clone, "global/pg_control") { // the first and the last file of a copy
		n.t.Fatalf("the kill has left no partial copy in %s", clone)
	}
}
