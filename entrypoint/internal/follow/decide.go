// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"errors"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/pgremote"
	"github.com/pgquorum/pgquorum/internal/progress"
)

// answer is the result of asking one server of the source, or its bucket.
type answer struct {
	name string
	pgremote.Identity
	err error

	asOf      time.Time // when a bucket's newest WAL was stored
	successor string    // says where a bucket has later data
}

// outrun says how the source was seen to go on where this copy cannot follow, or returns "". A clean shutdown at the end
// of the copy then proves nothing. The earlier result stands until a primary or the bucket answers (PROTOCOL 23.7).
func outrun(all []answer, system cluster.SystemID, end cluster.Position, earlier string) string {
	result := earlier
	for _, a := range all {
		kind, _ := cluster.CheckAttach(a.History, a.End.Timeline, a.End.LSN, end)
		switch {
		case a.err != nil:
		case a.successor != "":
			return a.successor
		case a.System != system:
			result = a.name + " has gone on with another database, as after an upgrade or a restore"
		case a.End.Timeline > end.Timeline && kind != cluster.FitPrefix:
			return a.name + " has gone on from an earlier point, as after a restore"
		case !a.Standby:
			return ""
		}
	}
	return result
}

// choose returns the index of the server to follow, or an error. Servers of another system are never followed; system is
// zero before the first clone. present is the last choice, or -1.
func choose(all []answer, system cluster.SystemID, present int) (int, error) {
	best := -1
	var problems []error
	for i, a := range all {
		switch {
		case a.err != nil:
			problems = append(problems, a.err)
		case system != 0 && a.System != system:
			problems = append(problems, fmt.Errorf("%s has another database than the one that this node has copied (system identifier %d, not %d): "+
				"correct PGQUORUM_FOLLOW, or give this node an empty volume", a.name, a.System, system))
		case best < 0 || better(a, all[best], i == present, best == present):
			best = i
		}
	}
	if best < 0 {
		return -1, errors.Join(problems...)
	}
	return best, nil
}

// better prefers the later timeline, since a former primary may still run. Then come a primary, the present server, and more
// WAL.
func better(a, b answer, aPresent, bPresent bool) bool {
	switch {
	case a.End.Timeline != b.End.Timeline:
		return a.End.Timeline > b.End.Timeline
	case a.Standby != b.Standby:
		return b.Standby
	case aPresent || bPresent:
		return aPresent
	}
	return a.End.LSN > b.End.LSN
}

// maxAbandoned is how much replayed WAL a failover of the source may plausibly have abandoned. More suggests that the source
// was restored from a backup, and then this copy may be the only one.
const maxAbandoned = 16 << 20

// fit reports whether a copy has to be cloned again to follow a server, or why it must not follow it (PROTOCOL 23.4).
func fit(own cluster.Position, a answer) (reclone bool, err error) {
	const keep = ". This copy is kept: run pgquorum promote to use it, or give this node an empty volume"
	switch kind, fork := cluster.CheckAttach(a.History, a.End.Timeline, a.End.LSN, own); {
	case kind == cluster.FitPrefix:
		return false, nil
	case kind == cluster.FitAhead || own.Timeline > a.End.Timeline:
		return false, fmt.Errorf("%s has less WAL (%s) than this node (%s)%s", a.name, a.End, own, keep)
	case own.LSN > fork+maxAbandoned:
		return false, fmt.Errorf("%s has abandoned %s of WAL that this node has replayed%s", a.name, progress.Size(int64(own.LSN-fork)), keep)
	}
	return true, nil
}

// lag is how far replay is behind where the source was just before. lastCommit is zero if none was replayed since the start.
func lag(source, replayed cluster.LSN, lastCommit, caughtUp, now time.Time) (bytes uint64, age time.Duration) {
	if replayed >= source {
		return 0, 0
	}
	if lastCommit.After(caughtUp) { // an idle source has no recent commit
		caughtUp = lastCommit
	}
	if caughtUp.IsZero() {
		return uint64(source - replayed), 0
	}
	return uint64(source - replayed), max(0, now.Sub(caughtUp))
}

// promotion is what a node knows when an operator wants to promote its standby cluster.
type promotion struct {
	source     []answer
	isBucket   bool
	system     cluster.SystemID
	end        cluster.Position // of this node's WAL
	shutdown   bool             // it ends with a shutdown checkpoint
	lastCommit time.Time        // the last that this node has replayed; zero: unknown
	mayLose    bool
	outrun     string // as recorded
}

// errIncomplete means that WAL may still be on its way.
var errIncomplete = errors.New("WAL may be missing")

// check returns why the promotion is refused (PROTOCOL 23.5), or else what it loses.
func (p promotion) check() (loss string, err error) {
	doubt := ""
	if !p.shutdown {
		doubt = "this node has not received a clean shutdown of the source"
	}
	for _, a := range p.source {
		switch {
		case errors.Is(a.err, pgremote.ErrDown), a.err == nil && a.System != p.system:
		case a.err != nil:
			doubt = "the source may still take writes: " + a.err.Error()
		case !a.Standby && !p.isBucket:
			return "", fmt.Errorf("%s still takes writes: shut it down cleanly (docs/guides/standby-cluster.md#promote)", a.name)
		case a.End.Compare(p.end) > 0 && a.End.LSN > p.end.LSN:
			doubt = fmt.Sprintf("%s has %s of WAL that this node lacks", a.name, progress.Size(int64(a.End.LSN-p.end.LSN)))
		}
	}
	advice := "If the source can be started, let this node catch up, and shut it down cleanly. If it is lost for good,"
	if how := outrun(p.source, p.system, p.end, p.outrun); how != "" {
		doubt, advice = how, "To use this older copy,"
	}
	if doubt == "" {
		return "", nil
	}
	loss = "whatever the source has committed after " + p.end.LSN.String()
	if !p.lastCommit.IsZero() {
		loss += " (the last commit replayed here is of " + p.lastCommit.UTC().Format("2006-01-02 15:04:05 UTC") + ")"
	}
	if p.mayLose {
		return loss, nil
	}
	return "", fmt.Errorf("%w: %s. %s --may-lose-commits gives up %s", errIncomplete, doubt, advice, loss)
}

// checkPeers returns why the nodes could not form a cluster after a promotion, which cannot be taken back.
func checkPeers(offers []cluster.Offer) error {
	final := make([]cluster.Offer, len(offers))
	for i, o := range offers {
		if o.Follow != nil {
			o.Waits, o.Follow = "", &cluster.FollowStatus{Promoted: true, End: cluster.Position{LSN: o.Follow.Replayed}}
		}
		final[i] = o
	}
	_, err := cluster.Genesis(final)
	if _, absent := errors.AsType[*cluster.WaitingError](err); absent {
		return fmt.Errorf("%w: every node must run; start a lost one with an empty volume", err)
	}
	return err
}
