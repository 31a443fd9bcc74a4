// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// Before a primary writes backups, it probes: it stores a nonce in the bucket, and waits whether the present writer
// objects by echoing it in objection.json. That keeps a copy of the cluster out, but the writer must poll all the time.
//
// Requests cost money, so a writer without new WAL rests: it looks for probes less often. It first announces that in
// objection.json, so that a probe waits long enough (PROTOCOL 19.10). New WAL, a probe or a planned stop ends the rest.

const (
	restAfter         = 30 * time.Second
	restPollInterval  = 90 * time.Second // with probeWait, below the two minutes of PROTOCOL 19.11
	restClaimInterval = 15 * time.Minute
)

// objection is the content of objection.json: a JSON string, or an object while the writer rests. Release 0.1.0 would
// not wait long enough, but it cannot read the object either, and then writes nothing.
type objection struct {
	Nonce string `json:"nonce"`  // of the probe that was refused last
	PollS int    `json:"poll_s"` // how often the writer looks for probes; zero: it does not rest
}

func (repo *Repository) readObjection(ctx context.Context) (o objection, err error) {
	var text json.RawMessage
	key := repo.key("objection.json")
	switch err = readJSON(ctx, repo.bucket, key, &text); {
	case errors.Is(err, bucket.ErrNotFound):
		return o, nil
	case err != nil || json.Unmarshal(text, &o.Nonce) == nil:
		return o, err
	}
	if err := json.Unmarshal(text, &o); err != nil {
		return o, corruptMetadata(repo.bucket, key, err)
	}
	return o, nil
}

func (repo *Repository) writeObjection(ctx context.Context, o objection) error {
	if o.PollS == 0 {
		return repo.writeJSON(ctx, repo.key("objection.json"), o.Nonce, false)
	}
	return repo.writeJSON(ctx, repo.key("objection.json"), o, false)
}

// waitFor returns how long a probe waits, given what it has found. A node that has run ever since it saw its own cluster
// write here is no copy, and the resting writer was its predecessor.
func (a *Archiver) waitFor(found objection, state ClusterState) time.Duration {
	// SawWriter is a checksum of the destination to which this node has last seen its own primary write.
	if state.SawWriter == a.destinationSum(state) {
		return probeWait
	}
	return probeWait + time.Duration(found.PollS)*time.Second
}

// probeWatch is a writer's watch for other primaries.
type probeWatch struct {
	nonce              string      // of the probe that made this node the writer
	answered           string      // the nonce that it has objected to last
	end                cluster.LSN // of the WAL, at the last call
	activeAt, polledAt time.Time   // when it last saw new WAL or a probe, and when it last looked for one
	announced          bool        // the repository may announce a rest
}

// watchProbes answers probes, and begins and ends the writer's rest.
func (a *Archiver) watchProbes(ctx context.Context, w *probeWatch, now time.Time) {
	state, _ := a.currentState()
	probe := a.writerFor(state)
	if probe == nil {
		return
	}
	if w.nonce != probe.nonce {
		*w = probeWatch{nonce: probe.nonce, activeAt: now, announced: probe.foundRest}
	}
	if w.end != state.End {
		w.end, w.activeAt = state.End, now
	}
	// Unless Claiming is set, a node may run release 0.1.0, and has to understand objection.json when it is promoted.
	idle := state.Claiming && now.Sub(w.activeAt) >= restAfter
	if idle && a.isResting() && now.Sub(w.polledAt) < restPollInterval {
		return
	}
	before := w.answered
	if err := a.answerProbe(ctx, &w.answered); err != nil { // the shipper reports bucket errors
		return
	}
	w.polledAt = now
	if w.answered != before { // the objection has replaced the announcement
		w.activeAt, w.announced, idle = now, false, false
	}
	switch {
	case idle && !a.isResting():
		w.announced = true
		a.setResting(probe.repo.writeObjection(ctx, objection{w.answered, int(restPollInterval.Seconds())}) == nil)
	case !idle:
		a.setResting(false)
		// The announcement is withdrawn only after the poll, or a probe might find neither it nor an objection. If that
		// write fails, announced stays set, and the next call repeats it.
		w.announced = w.announced && probe.repo.writeObjection(ctx, objection{Nonce: w.answered}) != nil
	}
}

func (a *Archiver) isResting() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.writer.resting
}

func (a *Archiver) setResting(resting bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.writer.resting = resting
}

// endRest withdraws the announcement of a rest, so that the cluster need not wait for itself at its next start.
func (repo *Repository) endRest(ctx context.Context) error {
	found, err := repo.readObjection(ctx)
	if err != nil || found.PollS == 0 {
		return err
	}
	return repo.writeObjection(ctx, objection{Nonce: found.Nonce})
}
