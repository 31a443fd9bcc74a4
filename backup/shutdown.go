// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A user who stops the cluster may delete its volumes next, and expects the backups to have every commit. But WAL is
// uploaded only every few seconds. So after PostgreSQL has ended, the node sends the rest (PROTOCOL 19.14).
//
// The usual guards against a copy of the cluster still hold. A node that already was the writer, the primary that may
// write to the cluster's folder in the bucket, checks that the token there is still one of its cluster's (claim.go).
// Any other must first probe: it posts a nonce, and waits whether an active writer objects (probe.go).
//
// The node's final state is marked Stopped. Elected there means that no other node was elected after this one. Each
// election begins the next Epoch.

// firstResponseTimeout is how long a stopping node waits for the bucket's first response.
const firstResponseTimeout = 3 * time.Second

// finalWALDuty decides whether a stopping node archives its last WAL, and under which state (PROTOCOL 19.14). last is
// its final state, and lastPrimary the last one in which it served. The node elected last has the duty, whether or not
// it has served; the previous writer helps.
func finalWALDuty(last, lastPrimary ClusterState, wrote bool) (state ClusterState, send bool) {
	switch {
	case last.Stopped && last.Elected:
		last.Primary, last.Standbys = true, lastPrimary.Standbys
		return last, last.Cluster != ""
	case last.Stopped: // another node was elected: a writer finishes its own timeline, unless more elections followed
		send, lastPrimary.Claims = wrote && last.Epoch <= lastPrimary.Epoch+1, last.Claims
	default: // PID 1 has sent no final state
		send = lastPrimary.Primary && (last.Cluster == "" || last.Timeline == lastPrimary.Timeline)
	}
	lastPrimary.End = 0 // it is out of date, so the caller reads the end from pg_wal
	return lastPrimary, send
}

// ArchiveFinalWAL archives the last WAL of a stopping node, whether Postgres was shut down or killed. Call it after the work
// loops have ended.
func (a *Archiver) ArchiveFinalWAL(ctx context.Context) error {
	a.mu.Lock()
	last, lastPrimary, pending := a.state, a.lastPrimary, a.pendingProbe
	a.mu.Unlock()
	wrote := a.writerFor(lastPrimary) != nil
	if !wrote && last.Wrote != nil { // an earlier backup process of this node was the writer, and PID 1 remembers it
		lastPrimary, wrote = *last.Wrote, true
	}
	state, send := finalWALDuty(last, lastPrimary, wrote)
	if !send {
		return nil
	}
	a.Log.Info("archiving the last wal before shutdown")
	first, cancel := context.WithTimeout(ctx, firstResponseTimeout)
	defer cancel()
	repo, err := a.openRepository(first, state)
	if err != nil {
		return fmt.Errorf("reach %s: %w", a.Bucket, err)
	}
	if state.End == 0 {
		end, _, err := wal.EndOfDirectory(a.DataDir)
		if err != nil {
			return err
		}
		if end.Timeline != state.Timeline { // it already follows the new primary
			a.Log.Info("the last wal is left to the next primary")
			return nil
		}
		state.End = end.LSN
	}
	if wrote && state.shipperKey() == lastPrimary.shipperKey() {
		_, err = repo.checkClaim(ctx, state) // its lease may have expired long ago
	} else {
		probe := writerProbe{repo: repo}
		if pending.key == state.shipperKey() { // the time that a probe has already waited counts
			probe.nonce, probe.sentAt = pending.nonce, pending.sentAt
		}
		err = a.acquireForShutdown(ctx, &probe, state)
	}
	if err == nil {
		// This node must have the encryption key that the repository names.
		err = repo.useKey(ctx, time.Now())
	}
	if err != nil {
		return err
	}
	if err := a.shipRemaining(ctx, repo, state); err != nil {
		return err
	}
	a.Log.Info("all wal is archived", "timeline", state.Timeline, "lsn", state.End.String())
	// An idle writer announces in the bucket that it polls slowly, which makes probes wait longer.
	if last.Elected { // otherwise the announcement may be a successor's
		_ = repo.endRest(ctx) // the next start only takes longer
	}
	if err := repo.storeConfigs(ctx, last.Config); err != nil {
		a.Log.Warn("the last changes of the configuration may not be archived until a primary runs again", "err", err)
	}
	// StoreCopy is zero unless PID 1 has written the cluster's key-value store to StoreFile.
	if last.StoreCopy != 0 && last.Elected {
		if _, err := repo.putStore(ctx, a.StoreFile, time.Now()); err != nil {
			a.Log.Warn("the last changes of the key-value store are not archived until a primary runs again", "err", err)
		}
	}
	return nil
}

var errUnanswered = errors.New("the last writer was idle, and has not had the time to object")

// acquireForShutdown is acquireWriter for a stopping node. It cannot wait for other probes, and an objection may come
// from its own successor, so it never marks the volume as a copy.
func (a *Archiver) acquireForShutdown(ctx context.Context, probe *writerProbe, state ClusterState) error {
	if a.isCopy(state) {
		return errObjection
	}
	if err := a.checkOwnership(ctx, probe.repo, state); err != nil {
		return err
	}
	for range 2 { // the first objection may be the last act of the previous primary
		if err := probe.repo.checkNoLaterTimeline(ctx, state.Timeline); err != nil {
			return err
		}
		if err := probe.send(ctx, time.Now()); err != nil {
			return err
		}
		wait(ctx, nil, probeWait-time.Since(probe.sentAt))
		question, errQuestion := probe.repo.readToken(ctx, "question.json")
		found, err := probe.repo.readObjection(ctx)
		if err = errors.Join(errQuestion, err, ctx.Err()); err != nil {
			return err
		}
		// An objection to another node's question, which has replaced ours, shows an active writer too.
		if found.Nonce != probe.nonce && found.Nonce != question {
			if a.waitFor(found, state) > max(probeWait, time.Since(probe.sentAt)) {
				return errUnanswered
			}
			a.recordVolume()
			return nil
		}
		probe.nonce = ""
	}
	return errObjection
}

// shipRemaining archives all WAL up to state.End.
func (a *Archiver) shipRemaining(ctx context.Context, repo *Repository, state ClusterState) error {
	s := &shipper{repo: repo, dir: filepath.Join(a.DataDir, "pg_wal"), lineage: state.lineage(repo), now: time.Now, padded: state.PaddedWAL}
	if err := s.initialize(ctx, state.End); err != nil {
		return err
	}
	s.initialized = true
	// A killed Postgres may not have flushed its last WAL. After a power failure the volume must not have less than the
	// archive.
	for n := s.next; n <= s.lineage.segmentNo(state.End); n++ {
		if err := syncFile(filepath.Join(s.dir, s.lineage.segmentName(n))); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	const unknownStart = cluster.LSN(0) // never skip a missing segment: another node may archive it after the next start
	for more := true; more; {
		var err error
		if more, err = s.step(ctx, state.End, unknownStart); err != nil {
			return fmt.Errorf("%s of WAL is left: %w", bytesize.Format(state.End-min(s.sent, state.End)), err)
		}
	}
	if s.sent < state.End {
		return fmt.Errorf("the archive lacks the WAL file %s, and so does this node", s.lineage.segmentName(s.next))
	}
	return nil
}

func syncFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
