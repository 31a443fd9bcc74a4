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

var errCopy = fmt.Errorf("a running primary has objected: %w", errOther)

// turn is the question of one reign whether it may write.
type turn struct {
	line     *Line
	word     string // by which an objection names the question; empty: none is open
	asked    time.Time
	objected bool // once
	began    time.Time
}

// mayWrite takes the question one step further. Only the second objection counts: the first may be the last act of a fenced primary.
func (a *Archiver) mayWrite(ctx context.Context, t *turn, at Scene, now time.Time) (yes bool, err error) {
	if a.writes(at) != nil {
		return true, nil
	}
	if a.isCopy(at) {
		return false, errCopy
	}
	if t.line == nil {
		if t.line, err = a.open(ctx, at); err != nil {
			return false, err
		}
	}
	if t.began.IsZero() {
		t.began = now
	}
	// A cluster in doubt does not ask: its questions would hold up the original's.
	if err := a.doubt(ctx, t.line, at); err != nil {
		if t.word = ""; errors.Is(err, errCopiedVolumes) && now.Sub(t.began) < askFor { // a node with its original volume may yet be heard
			return false, nil
		}
		return false, err
	}
	if err := t.ask(ctx, now); err != nil {
		return false, err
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
		return false, errors.Join(errCopy, a.markCopy(at))
	case objection == t.word:
		t.word, t.objected = "", true
		return false, nil
	case question != t.word: // somebody else asks too: that one goes first
		if now.Sub(t.asked) >= 2*askFor {
			t.word = ""
		}
		return false, nil
	}
	if err := t.line.notBeyond(ctx, at.Timeline); err != nil {
		t.word = ""
		return false, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.writer = writer{at.reign(), *t}
	*t = turn{}
	return true, nil
}

// ask puts a question, unless one is open.
func (t *turn) ask(ctx context.Context, now time.Time) error {
	if t.word != "" {
		return nil
	}
	word := rand.Text()
	if err := t.line.writeJSON(ctx, t.line.key("question.json"), word, false); err != nil {
		return err
	}
	t.word, t.asked = word, now
	return nil
}

// notBeyond fails if a line has a later timeline.
func (l *Line) notBeyond(ctx context.Context, own cluster.Timeline) error {
	names, err := l.names(ctx)
	if top := wal.HighestTimeline(names); err == nil && top > own {
		err = fmt.Errorf("%s has timeline %d, and this node only %d: %w", l.bucket, top, own, errOther)
	}
	return err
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

// place is the address with the folder of a takeover.
func (a *Archiver) place(at Scene) string {
	if at.Folder == "" {
		return a.Address
	}
	return a.Address + " " + at.Folder
}

// markCopy keeps on the volume that this place is another cluster's: that one may be away when this node asks next.
func (a *Archiver) markCopy(at Scene) error {
	if a.isCopy(at) {
		return nil
	}
	return durable.WriteFile(a.CopyFile, []byte(a.place(at)))
}

func (a *Archiver) isCopy(at Scene) bool {
	text, err := os.ReadFile(a.CopyFile)
	return err == nil && string(text) == a.place(at)
}

// sayCopy tells the standbys that the primary was refused. The place is in it, because they may have a new one already.
func (a *Archiver) sayCopy(at Scene, err error) {
	a.say(func(out *cluster.Archive, _ *troubles) {
		if out.Refused = ""; errors.Is(err, errCopy) {
			out.Refused = sumOf([]byte(a.place(at)))
		}
	})
}
