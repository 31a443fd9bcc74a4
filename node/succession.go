// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/pgquorum/pgquorum/agent/form"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/raft"
)

// A node whose raft state is corrupt has forgotten its votes, so it must never vote again under the same raft id, its
// incarnation. Its Postgres data may be sound all the same. So it waits silently until its peers report a primary that
// serves without it, which shows that the cluster does not depend on this volume. Then it takes another incarnation,
// moves the damaged state aside, and exits. The next start joins as a different member, and keeps the data.

// errSetAside stops a node so that its next start joins as a new member.
var errSetAside = errors.New("the damaged raft state is set aside: at its next start this node joins as a new member, with its data")

// succession replaces an incarnation whose raft state is corrupt (PROTOCOL 24.8).
type succession struct{ n *node }

// allowed reports whether this may happen without an operator. With fewer than three nodes, the others have no
// majority.
func (s succession) allowed() bool {
	o := &s.n.opt
	manual := o.Agent.Rejoin.NoClone && o.Agent.Rejoin.NoRewind // the operator allows neither a clone nor a rewind
	return o.Reincarnate != nil && !manual && len(o.Config.Members) > 2 && *s.n.clusterID.Load() != ""
}

// run waits until the cluster serves without this node, and returns why PID 1 exits: nil after a request to stop.
func (s succession) run(ctx context.Context, damage error) error {
	n := s.n
	why := damage.Error() + ". This node joins as a new member once the others have a primary that serves without it " +
		"(docs/guides/troubleshooting.md#a-file-is-damaged)"
	n.log.Error("this node takes no part", "reason", why)
	n.forming.Store(&waitReason{why: why, inactive: true})
	var decision form.Succession
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-n.opt.Stop:
			return nil
		case err := <-n.fatal:
			return err
		case e := <-n.links.earlyStatuses: // the peers' statuses, which no agent reads yet
			if !decision.Heard(Now(), e) {
				continue
			}
			if err := s.setAside(); err != nil {
				return fmt.Errorf("set the damaged raft state aside: %w", err)
			}
			return errSetAside
		}
	}
}

// setAside is safe wherever a crash ends it. The genesis file loses the cluster's first state, so the node can only
// join, and never found the cluster again. And the old incarnation is gone before its log is.
func (s succession) setAside() error {
	n := s.n
	if err := n.files.saveGenesis(genesisFile{ClusterID: *n.clusterID.Load()}); err != nil {
		return err
	}
	inc, err := n.opt.Reincarnate()
	if err != nil {
		return err
	}
	dir, next := n.raftDir(), n.raftDir()+".next"
	if err := os.RemoveAll(next); err != nil {
		return err
	}
	if err := raft.CreateEmpty(raft.WALOptions{Dir: next, ID: uint64(inc), Logger: n.log}); err != nil {
		return err
	}
	if err := os.Rename(dir, dir+".damaged-"+n.opt.Agent.Self.String()); err != nil {
		return err
	}
	return durable.Rename(next, dir)
}
