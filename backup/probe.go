// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// Two clusters must never write to one repository, the folder with a cluster's backups. A copy of a cluster's volumes
// has all its IDs, and looks to the bucket like a failover. But the original is still running. So a new primary probes
// before it becomes the writer (PROTOCOL 19.10):
//
//  1. It stores a random nonce in question.json, and waits.
//  2. An active writer polls that object, and objects by echoing the nonce in objection.json.
//  3. Without an objection, the primary may write. After two, its nodes note on their volumes that they are a copy.
//
// An idle writer rests: it polls less often, and announces that in objection.json, so that a probe waits longer.

const probePollInterval = 2 * time.Second

// probeWait is how long a primary waits for an objection. Tests shorten it.
var probeWait = 3 * probePollInterval

var errObjection = fmt.Errorf("a running primary has objected: %w", errForeignWriter)

// writerProbe is one primary's check for another active writer.
type writerProbe struct {
	repo     *Repository
	nonce    string // identifies the probe in an objection; empty: none is pending
	sentAt   time.Time
	objected bool      // one objection was received
	began    time.Time // when this primary first tried to become the writer

	foundRest bool // the repository announces a resting writer
}

// acquireWriter advances the probe by one step, and reports whether this node may write. Only the second objection
// counts: the first may be the last act of a fenced primary.
func (a *Archiver) acquireWriter(ctx context.Context, probe *writerProbe, state ClusterState, now time.Time) (yes bool, err error) {
	if a.writerFor(state) != nil {
		return true, nil
	}
	if a.isCopy(state) {
		return false, errObjection
	}
	if probe.repo == nil {
		if probe.repo, err = a.openRepository(ctx, state); err != nil {
			return false, err
		}
	}
	if probe.began.IsZero() {
		probe.began = now
	}
	// Two signs show a copy even while the original is down: a token in the repository that this cluster has never
	// committed, and volumes that were all copied.
	// A cluster whose ownership is in doubt does not probe: that would delay the original's probes.
	if err := a.checkOwnership(ctx, probe.repo, state); err != nil {
		probe.nonce = ""
		// Copied volumes are no error at first: a node with its original volume may still report.
		if errors.Is(err, errCopiedVolumes) && now.Sub(probe.began) < probeWait {
			return false, nil
		}
		return false, err
	}
	if err := probe.send(ctx, now); err != nil {
		return false, err
	}
	if now.Sub(probe.sentAt) < probeWait {
		return false, nil
	}
	question, errQuestion := probe.repo.readToken(ctx, "question.json")
	found, err := probe.repo.readObjection(ctx)
	if err = errors.Join(errQuestion, err); err != nil {
		return false, err
	}
	// If the last writer has announced a rest, its poll interval (PollS) may be added to the wait.
	limit := a.waitFor(found, state)
	if limit > probeWait && !probe.foundRest {
		a.Log.Info("archiving waits for an objection from the last writer, which was idle", "wait", limit.String())
	}
	probe.foundRest = found.PollS != 0
	switch {
	case found.Nonce == probe.nonce && probe.objected:
		return false, errors.Join(errObjection, a.markCopy(state))
	case found.Nonce == probe.nonce:
		probe.nonce, probe.objected = "", true
		return false, nil
	case question != probe.nonce: // another node has replaced the question, and gets the time to finish first
		if now.Sub(probe.sentAt) >= 2*limit {
			probe.nonce = ""
		}
		return false, nil
	case now.Sub(probe.sentAt) < limit:
		return false, nil
	}
	if err := probe.repo.checkNoLaterTimeline(ctx, state.Timeline); err != nil {
		probe.nonce = ""
		return false, err
	}
	a.recordVolume()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.writer = activeWriter{key: state.shipperKey(), writerProbe: *probe}
	*probe = writerProbe{}
	return true, nil
}

// send writes a new nonce, unless a probe is pending.
func (probe *writerProbe) send(ctx context.Context, now time.Time) error {
	if probe.nonce != "" {
		return nil
	}
	nonce := rand.Text()
	if err := probe.repo.writeJSON(ctx, probe.repo.key("question.json"), nonce, false); err != nil {
		// This first write is where a user meets a wrong permission. The object's name would only distract.
		return fmt.Errorf("write to %s: %w", probe.repo.bucket, cmp.Or(errors.Unwrap(err), err))
	}
	probe.nonce, probe.sentAt = nonce, now
	return nil
}

// checkNoLaterTimeline fails if the repository has a timeline above own. Timelines only grow within a cluster, so a
// later primary has written there, and this node is out of date.
func (repo *Repository) checkNoLaterTimeline(ctx context.Context, own cluster.Timeline) error {
	names, err := repo.listWAL(ctx)
	if top := wal.HighestTimeline(names); err == nil && top > own {
		err = fmt.Errorf("%s has timeline %d, and this node only %d: %w", repo.bucket, top, own, errForeignWriter)
	}
	return err
}

// activeWriter is this process's last permission to write. It holds for one cluster, timeline and folder, which key
// names, so every promotion needs a probe of its own.
type activeWriter struct {
	key shipperKey
	writerProbe
	resting bool
}

// writerFor returns the probe that allowed this node to write in the given state, or nil if it may not.
func (a *Archiver) writerFor(state ClusterState) *writerProbe {
	a.mu.Lock()
	defer a.mu.Unlock()
	if w := a.writer; state.Primary && w.key == state.shipperKey() {
		return &w.writerProbe
	}
	return nil
}

// answerProbe objects to another primary's probe while this node is the writer. last is the nonce answered last.
func (a *Archiver) answerProbe(ctx context.Context, last *string) error {
	state, _ := a.currentState()
	probe := a.writerFor(state)
	if probe == nil {
		return errNotWriter
	}
	nonce, err := a.pollQuestion(ctx, probe.repo)
	if err != nil || nonce == "" || nonce == probe.nonce || nonce == *last {
		return err
	}
	a.setResting(false) // also if the write seems to fail: it may have replaced the announcement
	if err := probe.repo.writeObjection(ctx, objection{Nonce: nonce}); err != nil {
		return err
	}
	*last = nonce
	a.Log.Warn("another primary wants to write to the same backups, and is refused: was a volume copied?")
	return nil
}

var errNotWriter = errors.New("this node does not write to the repository")

func (repo *Repository) readToken(ctx context.Context, name string) (token string, err error) {
	if err = readJSON(ctx, repo.bucket, repo.key(name), &token); errors.Is(err, bucket.ErrNotFound) {
		err = nil
	}
	return token, err
}

// destination is the bucket address, with the name of any further folder that pgquorum backup --take-over has begun.
func (a *Archiver) destination(state ClusterState) string {
	if state.Folder == "" {
		return a.Address
	}
	return a.Address + " " + state.Folder
}

// destinationSum names the destination to the other nodes.
func (a *Archiver) destinationSum(state ClusterState) string {
	return checksum([]byte(a.destination(state)))
}

// markCopy records on the volume that the destination belongs to another cluster, which may be down at the next probe.
func (a *Archiver) markCopy(state ClusterState) error {
	if a.isCopy(state) {
		return nil
	}
	return durable.WriteFile(a.CopyFile, []byte(a.destination(state)))
}

func (a *Archiver) isCopy(state ClusterState) bool {
	text, err := os.ReadFile(a.CopyFile)
	return err == nil && string(text) == a.destination(state)
}

// reportProbe tells the standbys that the primary writes, or was refused. It names the destination, because they may
// have another one.
func (a *Archiver) reportProbe(state ClusterState, writes bool, err error) {
	a.updateStatus(func(out *cluster.Archive, _ *problems) {
		out.Writes = ""
		if writes {
			out.Writes = a.destinationSum(state)
		}
		out.Refused = ""
		if errors.Is(err, errObjection) {
			out.Refused = a.destinationSum(state)
		}
	})
}
