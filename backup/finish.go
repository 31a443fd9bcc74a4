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
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// answerLimit is how long a node that stops waits for the first answer of the bucket.
const answerLimit = 3 * time.Second

// lastToSend says whose WAL a node has to archive when it stops (PROTOCOL 19.14). last is its last scene, and reigned the last one in which
// it served. The node that was elected last has the duty, whether or not it has served. The writer before it helps.
func lastToSend(last, reigned Scene, wrote bool) (at Scene, send bool) {
	switch {
	case last.Stopped && last.Elected:
		last.Primary, last.Standbys = true, reigned.Standbys
		return last, last.Cluster != ""
	case last.Stopped:
		send, reigned.Claims = wrote && last.Epoch <= reigned.Epoch+1, last.Claims
	default:
		send = reigned.Primary && (last.Cluster == "" || last.Timeline == reigned.Timeline)
	}
	reigned.End = 0
	return reigned, send
}

// Finish archives the last WAL of a node that stops, whether its Postgres was shut down or killed. Call it after Work.
func (a *Archiver) Finish(ctx context.Context) error {
	a.mu.Lock()
	last, reigned, asking := a.scene, a.reigned, a.asking
	a.mu.Unlock()
	wrote := a.writes(reigned) != nil
	if !wrote && last.Wrote != nil {
		reigned, wrote = *last.Wrote, true
	}
	at, send := lastToSend(last, reigned, wrote)
	if !send {
		return nil
	}
	a.Log.Info("the last wal is archived before the stop")
	first, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	l, err := a.open(first, at)
	if err != nil {
		return fmt.Errorf("reach %s: %w", a.Bucket, err)
	}
	if at.End == 0 {
		end, _, err := wal.EndOfDirectory(a.DataDir)
		if err != nil {
			return err
		}
		if end.Timeline != at.Timeline { // it has followed its successor
			a.Log.Info("the last wal is left to the next primary")
			return nil
		}
		at.End = end.LSN
	}
	if wrote && at.reign() == reigned.reign() {
		_, err = l.ownClaim(ctx, at) // it may have been without a lease for long
	} else {
		t := turn{line: l}
		if asking.reign == at.reign() {
			t.word, t.asked = asking.word, asking.asked
		}
		err = a.askLast(ctx, &t, at)
	}
	if err != nil {
		return err
	}
	if err := a.sendRest(ctx, l, at); err != nil {
		return err
	}
	a.Log.Info("all wal is archived", "timeline", at.Timeline, "lsn", at.End.String())
	return nil
}

// askLast is mayWrite for a node that stops. It cannot wait its turn, and an objection may come from its own successor: so that is no
// reason to mark the volume.
func (a *Archiver) askLast(ctx context.Context, t *turn, at Scene) error {
	if a.isCopy(at) {
		return errCopy
	}
	if err := a.doubt(ctx, t.line, at); err != nil {
		return err
	}
	for range 2 {
		if err := t.line.notBeyond(ctx, at.Timeline); err != nil {
			return err
		}
		if err := t.ask(ctx, time.Now()); err != nil {
			return err
		}
		wait(ctx, nil, askFor-time.Since(t.asked))
		question, errQuestion := t.line.word(ctx, "question.json")
		objection, err := t.line.word(ctx, "objection.json")
		if err = errors.Join(errQuestion, err, ctx.Err()); err != nil {
			return err
		}
		if objection != t.word && objection != question {
			return nil
		}
		t.word = ""
	}
	return errCopy
}

// sendRest sends all WAL up to the end of a scene.
func (a *Archiver) sendRest(ctx context.Context, l *Line, at Scene) error {
	s := &shipper{line: l, dir: filepath.Join(a.DataDir, "pg_wal"), of: at.lineage(l), now: time.Now}
	if err := s.begin(ctx, at.End); err != nil {
		return err
	}
	s.known = true
	// A Postgres that was killed may not have flushed its last WAL. After a power cut the volume must not have less than the archive.
	for n := s.next; n <= s.of.number(at.End); n++ {
		if err := syncFile(filepath.Join(s.dir, s.of.name(n))); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	const unheard = cluster.LSN(0) // a file that this node lacks is not given up: another one may send it after the next start
	for more := true; more; {
		var err error
		if more, err = s.step(ctx, at.End, unheard); err != nil {
			return fmt.Errorf("%s of WAL are left: %w", cluster.RoughSize(uint64(at.End-min(s.sent, at.End))), err)
		}
	}
	if s.sent < at.End {
		return fmt.Errorf("the archive lacks the WAL file %s, and so does this node", s.of.name(s.next))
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
