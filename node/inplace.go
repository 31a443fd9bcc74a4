// SPDX-License-Identifier: Apache-2.0

package node

import (
	"errors"
	"path/filepath"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/follow"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/node/guardian"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/raft"
)

// A node in place is a child of the guardian, which runs the plain server if the node cannot (PROTOCOL 27.6). So where
// another member would try again and again to start Postgres, this one gives up, and says why.

// inPlace is what a node in place has beside the parts of any member.
type inPlace struct {
	pg   pgctl.InPlace
	fail func(error)               // ends the node
	exit atomic.Pointer[proc.Exit] // of a Postgres that nobody has asked to stop
}

// taskFailed ends the node if the task was to start Postgres. It then never returns: the agent runs until the process
// exits, and would give up its epoch, and kill a server that is running all the same. p may be nil.
func (p *inPlace) taskFailed(kind agent.TaskKind, err error) {
	if p == nil || (kind != agent.TaskPrepare && kind != agent.TaskStartPrimary) {
		return
	}
	p.fail(err)
	select {}
}

// addressToFollow returns "" if the volume has the user's own data, which serves as before.
func (p *inPlace) addressToFollow(address string, o pgctl.Options) (string, error) {
	hasFollowed := fsinfo.HasEntry(filepath.Join(o.StateDir, follow.RecordFile))
	if !hasFollowed && fsinfo.HasEntry(filepath.Join(o.DataDir, "PG_VERSION")) {
		o.Log.Warn("PGQUORUM_FOLLOW is ignored, because this volume has data")
		return "", nil
	}
	return address, p.pg.BeginExchange()
}

// reportInPlace tells the guardian how the node has ended.
func (n *node) reportInPlace(code int, err error) int {
	r := guardian.Report{Outcome: guardian.Stopped}
	switch {
	case errors.Is(err, raft.ErrCorrupt), errors.Is(err, raft.ErrRolledBack):
		r = guardian.Report{Outcome: guardian.Outdated, Why: err.Error()}
	case err != nil:
		r = guardian.Report{Outcome: guardian.Failed, Why: err.Error()}
	case code == agent.ExitOutdatedState:
		r = guardian.Report{Outcome: guardian.Outdated, Why: "the data has been replaced or recovered without pgquorum"}
	case n.inPlace != nil && n.inPlace.exit.Load() != nil:
		r.Code = n.inPlace.exit.Load().Status()
	}
	n.opt.Report(r)
	if r.Outcome != guardian.Stopped {
		return exitFailure
	}
	return exitOK
}
