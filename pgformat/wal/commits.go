// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"path/filepath"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/committrace"
)

// When a primary dies during a COMMIT, the gateway does not know what to tell the client. The next primary's WAL has
// the answer: the commit record is either there, or lost for good.
//
// The gateway describes each transaction by a trace: a timeline, an LSN that was flushed before the commit, and the XID
// or a random token. With a token, the transaction has written a marker, a logical message with that token and its XID.
// The XIDs of lost transactions are used again, so the search stays within one run of the server, which lasts until
// that stops or crashes, or the history leaves its timeline.
//
// A reader's chain is the timeline with its ancestors, head and body are those of the record that it has read last, and
// fileIdx is the place in the chain of the segment's timeline. errEnd means that no valid record is there.

// FindCommits searches the WAL of a primary, which has flushed up to end, for transactions (PROTOCOL 17.8).
func FindCommits(ctx context.Context, pgdata string, end cluster.Position, traces []committrace.Trace) ([]committrace.Finding, error) {
	p, err := paramsOf(pgdata, end.Timeline)
	if err != nil {
		return nil, err
	}
	p.Limit = end.LSN
	return findCommits(ctx, p, traces)
}

// paramsOf locates the WAL of a data directory on timeline t.
func paramsOf(pgdata string, t cluster.Timeline) (EndParams, error) {
	c, err := ReadControl(pgdata)
	if err != nil {
		return EndParams{}, err
	}
	dir := filepath.Join(pgdata, "pg_wal")
	h, err := ReadHistory(dir, t)
	return EndParams{Dir: dir, Timeline: t, History: h, SegmentSize: c.WALSegmentSize, SystemID: c.SystemID}, err
}

// commitSearch is the search for one transaction. Its marker supplies the XID.
type commitSearch struct {
	committrace.Trace
	*committrace.Finding
}

// findCommits reads each run once, from the earliest position that is asked for.
func findCommits(ctx context.Context, p EndParams, traces []committrace.Trace) ([]committrace.Finding, error) {
	r := reader{dir: p.Dir, chain: newChain(p.Timeline, p.History), segmentSize: uint64(p.SegmentSize), system: p.SystemID, keepRmgr: rmgrMessage}
	defer r.close()
	found := make([]committrace.Finding, len(traces))
	for i, timeline := range r.chain.timelines {
		var open []commitSearch
		for j, t := range traces {
			if t.Timeline == timeline && t.From >= r.chain.begin(i) {
				open = append(open, commitSearch{t, &found[j]})
			}
		}
		slices.SortFunc(open, func(a, b commitSearch) int { return cmp.Compare(a.From, b.From) })
		for len(open) > 0 {
			run, reached, err := r.searchRun(ctx, open, r.chain.end(i), p.Limit)
			if err != nil && !errors.Is(err, errEnd) {
				return nil, err
			}
			// The result holds for every search that begins in the WAL just read. The others belong to a later run.
			for reached = max(reached, open[0].From); len(open) > 0 && open[0].From <= reached; open = open[1:] {
				open[0].Run = run
			}
		}
	}
	return found, nil
}

// searchRun reads from the first search's position to the end of its run: the fork of its timeline, or the checkpoint of a
// shutdown or of crash recovery. After that, Postgres may use the same XIDs again.
func (r *reader) searchRun(ctx context.Context, open []commitSearch, fork, flushed cluster.LSN) (run committrace.Run, reached cluster.LSN, err error) {
	from := open[0].From
	if from >= fork {
		return committrace.Ended, from, nil
	}
	at, err := r.boundaryBefore(from)
	for rec := (record{}); err == nil; err = ctx.Err() {
		if at >= fork {
			return committrace.Ended, at, nil
		}
		if at >= flushed {
			return committrace.Running, at, nil
		}
		switch rec, err = r.read(at, rec.start, len(r.chain.timelines)-1); {
		case err != nil, rec.next > min(fork, r.chain.end(r.fileIdx)):
			return committrace.Unreadable, at, err
		case rec.next > flushed:
			return committrace.Running, at, nil
		case rec.start >= from && r.head[17] == rmgrXLOG && r.head[16]&infoMask == infoShutdown:
			return committrace.Ended, rec.start, nil
		}
		r.matchRecord(open, rec)
		at = rec.next
	}
	return committrace.Unreadable, from, err
}

// matchRecord notes whose marker or commit the record is that was read last.
func (r *reader) matchRecord(open []commitSearch, rec record) {
	// A record's header has the XID at offset 4, the kind of record at 16, and the resource manager at 17.
	commit := r.head[17] == rmgrTransaction && r.head[16]&infoXactOpMask == infoCommit
	token, xid := r.marker()
	if !commit && token == nil {
		return
	}
	for i := 0; i < len(open) && open[i].From <= rec.start; i++ {
		switch s := &open[i]; {
		case commit:
			s.Committed = s.Committed || (s.XID != 0 && s.XID == binary.LittleEndian.Uint32(r.head[4:]))
		case !s.Marked && bytes.Equal(token, s.Token):
			s.Marked, s.XID = true, xid
		}
	}
}

// marker decodes the last record if it is a marker, which ends with our prefix, the token and an XID of eight bytes.
// The XID in the record's header is no use: it may be that of a subtransaction.
func (r *reader) marker() (token []byte, xid uint32) {
	at := len(r.body) - committrace.TokenBytes - 8
	if at < 0 || len(r.body) >= maxBody || !bytes.HasSuffix(r.body[:at], []byte(cluster.MessagePrefix+"\x00")) {
		return nil, 0
	}
	return r.body[at:][:committrace.TokenBytes], binary.BigEndian.Uint32(r.body[len(r.body)-4:])
}
