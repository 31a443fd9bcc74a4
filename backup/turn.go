// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// A copy of a cluster's volumes has all its ids, and looks to the bucket like a failover. But the original is still there. So a primary
// asks before it writes, and the one that writes already objects (PROTOCOL 19.10).

const objectEvery = 2 * time.Second

// askFor is how long a primary waits for an objection. Tests have less.
var askFor = 3 * objectEvery

var errCopy = fmt.Errorf("%w This one makes no backups until it has another bucket or prefix in PGQUORUM_BACKUP", errOther)

// turn is the question of one reign whether it may write.
type turn struct {
	line     *Line
	word     string // by which an objection names the question; empty: none is open
	asked    time.Time
	objected bool // once
}

// mayWrite takes the question one step further. Only the second objection counts: the first may be the last act of a fenced primary.
func (a *Archiver) mayWrite(ctx context.Context, t *turn, at Scene, now time.Time) (yes bool, err error) {
	if a.writes(at) != nil {
		return true, nil
	}
	if a.isCopy() {
		return false, errCopy
	}
	if t.line == nil {
		if t.line, err = a.open(ctx, at); err != nil {
			return false, err
		}
	}
	if t.word == "" {
		word := rand.Text()
		if err := t.line.writeJSON(ctx, t.line.key("question.json"), word, false); err != nil {
			return false, err
		}
		t.word, t.asked = word, now
	}
	if now.Sub(t.asked) < askFor {
		return false, nil
	}
	question, errQuestion := t.line.word(ctx, "question.json")
	objection, err := t.line.word(ctx, "objection.json")
	if err = errors.Join(errQuestion, err); err != nil {
		return false, err
	}
	switch {
	case objection == t.word && t.objected:
		return false, errors.Join(errCopy, a.markCopy())
	case objection == t.word:
		t.word, t.objected = "", true
		return false, nil
	case question != t.word: // somebody else asks too: that one goes first
		if now.Sub(t.asked) >= 2*askFor {
			t.word = ""
		}
		return false, nil
	}
	names, err := t.line.names(ctx)
	if err != nil {
		return false, err
	}
	if top := wal.HighestTimeline(names); top > at.Timeline {
		t.word = ""
		return false, fmt.Errorf("%s has timeline %d, and this cluster only %d: %w Give this one another bucket or prefix", a.Bucket, top, at.Timeline, errOther)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.writer = writer{at.reign(), *t}
	return true, nil
}

// writer is the last reign of this process that was allowed to write.
type writer struct {
	reign reign
	turn
}

// writes is the turn by which this node writes as the primary of a scene; nil: it does not.
func (a *Archiver) writes(at Scene) *turn {
	a.mu.Lock()
	defer a.mu.Unlock()
	if w := a.writer; at.Primary && w.reign == at.reign() {
		return &w.turn
	}
	return nil
}

// object answers the question of another primary, while this one writes. last is the one that it has answered last.
func (a *Archiver) object(ctx context.Context, last *string) {
	at, _ := a.look()
	t := a.writes(at)
	if t == nil {
		return
	}
	word, err := t.line.word(ctx, "question.json") // of a bucket that fails, the shipper tells
	if err == nil && word != "" && word != t.word && word != *last && t.line.writeJSON(ctx, t.line.key("objection.json"), word, false) == nil {
		*last = word
		a.Log.Warn("another primary wants to write to the same backups, and is refused: was a volume copied?")
	}
}

func (l *Line) word(ctx context.Context, name string) (word string, err error) {
	if err = readJSON(ctx, l.bucket, l.key(name), &word); errors.Is(err, bucket.ErrNotFound) {
		err = nil
	}
	return word, err
}

// markCopy keeps on the volume that this address is another cluster's: that one may be away when this node asks next.
func (a *Archiver) markCopy() error {
	if a.isCopy() {
		return nil
	}
	return durable.WriteFile(a.CopyFile, []byte(a.Address))
}

func (a *Archiver) isCopy() bool {
	text, err := os.ReadFile(a.CopyFile)
	return err == nil && string(text) == a.Address
}

// sayCopy tells the standbys that the primary was refused. The address is in it, because they may have a new one already.
func (a *Archiver) sayCopy(err error) {
	a.say(func(out *cluster.Archive, _ *troubles) {
		if out.Refused = ""; errors.Is(err, errCopy) {
			out.Refused = sumOf([]byte(a.Address))
		}
	})
}
