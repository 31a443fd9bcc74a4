// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/slots"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A forced failover, and the recovery of a cluster from one survivor, may give up commits. The node's agent decides
// about both, but reads no files and knows only LSNs. This file adds to its answer what an operator needs to judge the
// loss: the time of the last commit, and the logical slots whose consumers may have seen later ones.

// lossNotes returns what an operator must know about this node's data if the request may lose commits, or "".
func (s *Service) lossNotes(ctx context.Context, r cluster.Request, res cluster.Response) string {
	name, dir := string(s.opt.Name), s.opt.DataDir
	switch {
	case r.Op == cluster.OpRecover && res.OK && r.Old == "": // a dry run
		return lastCommitNote(ctx, name, dir, s.node.View().Local.Position) + slotsNote(dir)
	case r.Op == cluster.OpRecover && res.OK, r.Op == cluster.OpFailover && ((r.MayLose && res.OK) || res.NeedsConfirmation):
		return slotsNote(dir)
	}
	return ""
}

// lastCommitNote reports the time of a node's last commit. It returns "" if the WAL cannot be read: the response has
// the LSN anyway.
func lastCommitNote(ctx context.Context, node, pgdata string, end cluster.Position) string {
	c, err := wal.ReadControl(pgdata)
	if err != nil {
		return ""
	}
	p := wal.EndParams{
		Dir: filepath.Join(pgdata, "pg_wal"), Timeline: end.Timeline, SegmentSize: c.WALSegmentSize, Limit: end.LSN,
	}
	if p.History, err = wal.ReadHistory(p.Dir, end.Timeline); err != nil {
		return ""
	}
	switch last, err := wal.LastCommit(ctx, p); {
	case err != nil:
		return ""
	case last.IsZero():
		return fmt.Sprintf("The last commit that %s has is older than its checkpoint of %s UTC. ", node, c.CheckpointTime.UTC().Format(time.DateTime))
	default:
		return fmt.Sprintf("The last commit that %s has is from %s UTC. ", node, last.UTC().Format("2006-01-02 15:04:05.000"))
	}
}

func slotsNote(pgdata string) string {
	names := slots.LogicalOnDisk(pgdata)
	if len(names) == 0 {
		return ""
	}
	return "If commits are given up, the consumers of these logical slots may have read them, and would skip new ones: " + strings.Join(names, ", ") +
		". Drop the slots then, and start the consumers from a new snapshot. "
}
