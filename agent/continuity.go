// SPDX-License-Identifier: Apache-2.0

package agent

// A stopped data directory is open to its operator, who may reset its WAL, delete WAL files or copy older files back.
// A primary would then serve without some commits, and the standbys, which cannot follow it, would be cloned from it. A
// standby would report an end of WAL that wins an election. So while Postgres runs, the node records a mark outside the
// data directory, and each inspection compares the WAL with it. If the WAL does not continue the mark, the node has no
// position: it resigns, cannot win, and is cloned. Only if no node has anything better does the raft leader elect it
// all the same (PROTOCOL 9.18).

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/walmark"
)

const (
	// markInterval bounds how much of the WAL's end can vanish unnoticed. Each mark costs two fsyncs.
	markInterval = 5 * time.Second

	walPageBytes       = 8192
	walPageHeaderBytes = 40 // at most
)

// continuity is whether the WAL continues the node's mark. A rewind or clone resets it.
type continuity struct {
	marked   cluster.Position // the last mark that was stored
	markedAt time.Duration    // when the last attempt began

	// Of the last inspection. They mean something while the end of WAL is endDiscontinued.
	found    walmark.Break // how the WAL fails to continue the mark
	canStart bool          // there is enough WAL to make the data consistent

	accepted walmark.Break // this node was elected in spite of it; the warning lasts until PID 1 exits
}

// markWAL stores a new mark if the WAL has grown and one is due.
func (c *continuity) markWAL(m *Machine) {
	lsn := markableLSN(m)
	if lsn == 0 {
		return
	}
	mark := cluster.Position{Timeline: m.st.TimelineAt(lsn, 0), LSN: lsn}
	// The first mark of a timeline does not wait, so that a node which was elected in spite of its WAL soon forgets that.
	due := mark.Timeline != c.marked.Timeline || m.now >= c.markedAt+markInterval
	if mark == c.marked || !due || !m.mayStart(TaskMarkWAL, maxBackgroundDelay) {
		return
	}
	c.markedAt = m.now
	m.runTask(Task{Kind: TaskMarkWAL, Limit: time.Minute, System: m.st.System, Mark: mark})
}

// markableLSN returns the end of a record of the present lineage that is on this node's disk, or zero. A position within
// a record would not do: after a crash, the WAL ends before that record.
func markableLSN(m *Machine) cluster.LSN {
	switch {
	case m.electing() || m.node.system != m.st.System:
		return 0
	case m.isPrimary() && m.node.serving:
		flushed := m.pg.Position.LSN
		// Postgres flushes whole records, or whole pages.
		mayBeWithinRecord := flushed%walPageBytes <= walPageHeaderBytes
		if mayBeWithinRecord {
			return 0
		}
		return flushed
	case m.following() && m.pg.Streaming && !m.pg.ReadWrite:
		return m.pg.Replay
	}
	return 0
}

// onMarked records a mark that has been stored.
func (c *continuity) onMarked(t *runningTask, e Done) {
	if e.Err == nil {
		c.marked = t.Mark
	}
}

// recordInspection takes the position away from a WAL that does not continue the mark.
func (c *continuity) recordInspection(m *Machine, r Result) {
	end := &m.node.end
	isFoundersData := m.st.Phase == cluster.PhaseBlank // the cluster begins with whatever it holds
	barredAnyway := end.quality == endForeign || m.otherSystem()
	if r.Break == walmark.None || isFoundersData || barredAnyway {
		return
	}
	isNew := c.found != r.Break
	c.found = r.Break
	c.canStart = r.Known
	end.quality = endDiscontinued
	c.acceptIfElected(m)
	if isNew {
		m.log(true, "wal is discontinued", "", describeBreak(r.Break)+"; it now ends at "+r.Position.String())
	}
}

// acceptIfElected gives the position back if the raft leader has elected this very WAL, knowing that it may lack commits.
func (c *continuity) acceptIfElected(m *Machine) {
	end, epoch := &m.node.end, m.st.Epoch()
	if end.quality != endDiscontinued || !m.isPrimary() || m.st.Phase != cluster.PhasePromoting {
		return
	}
	// Such an election marks its epoch as lossy, and makes the winner the only member of the durability set.
	electedAsLastResort := epoch.Lossy && len(m.st.D.Set) == 1
	if electedAsLastResort && c.canStart && epoch.Elected == end.pos {
		end.quality = endKnown
		c.accepted = c.found
	}
}

// addProblem reports a WAL that is discontinued, or was when this node was elected with it.
func (c *continuity) addProblem(l *cluster.Problems, quality endQuality) {
	switch {
	case quality == endDiscontinued:
		l.Add("wal_discontinued", cluster.SeverityError, describeBreak(c.found)+", so its data may lack commits",
			"It is cloned once another node serves, and keeps its old data directory")
	case c.accepted != walmark.None:
		l.Add("wal_discontinued", cluster.SeverityWarning,
			describeBreak(c.accepted)+", and no node had a better copy: commits may be missing, and tables damaged",
			"Check the data, or restore a backup. Restarting this node ends the warning")
	}
}

func describeBreak(b walmark.Break) string {
	if b == walmark.Reset {
		return "its WAL was reset, as by pg_resetwal"
	}
	return "its WAL has lost its end, as when WAL files are deleted, older files are copied back, or a disk loses writes"
}
