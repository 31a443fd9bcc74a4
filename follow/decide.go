// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
)

// A node of a standby cluster keeps a copy of a source at another site: one or several servers, or a bucket with their
// backups. No quorum spans both sites, so it can only go by what the source answers. The pure functions in this file
// decide from those answers which server to follow, whether the copy may be replaced, and whether a promotion would
// lose commits. In doubt they keep the copy, because it may be the last one.
//
// A lineage is a timeline with its history, and a fork is the LSN at which two lineages part. A demoted cluster is one
// that took writes until an operator made it a standby cluster.

// answer is the result of asking one server of the source, or its bucket.
type answer struct {
	name string
	pgremote.Identity
	err  error
	idle bool // its WAL ends where it did at the last answer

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
				"correct PGQUORUM_FOLLOW, or run pgquorum reinit --may-lose-commits", a.name, a.System, system))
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
// WAL. An idle standby is left for one with more, such as the last primary of a demoted cluster.
func better(a, b answer, aPresent, bPresent bool) bool {
	switch {
	case a.End.Timeline != b.End.Timeline:
		return a.End.Timeline > b.End.Timeline
	case a.Standby != b.Standby:
		return b.Standby
	case a.Standby && a.End != b.End && ((aPresent && a.idle) || (bPresent && b.idle)):
	case aPresent || bPresent:
		return aPresent
	}
	return a.End.LSN > b.End.LSN
}

// maxAbandoned is how much replayed WAL a failover of the source may plausibly have abandoned. More suggests that the source
// was restored from a backup, and then this copy may be the only one.
const maxAbandoned = 16 << 20

// forkOf returns where two lineages part, or the highest LSN if they are the same.
func forkOf(a cluster.Timeline, beforeA cluster.History, b cluster.Timeline, beforeB cluster.History) (fork cluster.LSN) {
	x := append(slices.Clone(beforeA), cluster.HistoryEntry{Timeline: a, Switch: math.MaxUint64})
	y := append(slices.Clone(beforeB), cluster.HistoryEntry{Timeline: b, Switch: math.MaxUint64})
	for i := 0; i < min(len(x), len(y)) && x[i].Timeline == y[i].Timeline; i++ {
		fork = min(x[i].Switch, y[i].Switch)
		if x[i].Switch != y[i].Switch {
			break
		}
	}
	return fork
}

// walEnd is where a copy's WAL ends.
type walEnd struct {
	cluster.Position
	history cluster.History
}

// fork returns from where on a server has other WAL than the copy, or zero if one only has more.
func (e walEnd) fork(a answer) cluster.LSN {
	fork := forkOf(e.Timeline, e.history, a.End.Timeline, a.History)
	if e.history == nil && e.Timeline > 1 { // a clone may lack the file
		_, fork = cluster.CheckAttach(a.History, a.End.Timeline, math.MaxUint64, e.Position)
	}
	if e.LSN <= fork || (a.Standby && a.End.LSN <= fork) {
		return 0
	}
	return fork
}

const keptAdvice = ". This copy is kept: run pgquorum promote to use it, or pgquorum reinit --may-lose-commits to replace it"

// fit returns the fork to which a copy has to go back to follow a server, or why it must not follow it (PROTOCOL 23.4).
// mayLose: an operator has given up whatever a primary lacks.
func fit(own walEnd, a answer, mayLose bool) (fork cluster.LSN, err error) {
	switch fork = own.fork(a); {
	case fork != 0 && mayLose && !a.Standby:
		return fork, nil
	case own.Timeline > a.End.Timeline, fork == 0 && own.Timeline == a.End.Timeline && own.LSN > a.End.LSN:
		return 0, fmt.Errorf("%s has less WAL (%s) than this node (%s)%s", a.name, a.End, own.Position, keptAdvice)
	case fork != 0 && own.LSN > fork+maxAbandoned:
		return 0, fmt.Errorf("%s has abandoned %s of WAL that this node has%s", a.name, bytesize.Format(own.LSN-fork), keptAdvice)
	}
	return fork, nil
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
	demoted    bool   // and it has not followed a primary since, so a shutdown checkpoint is its own
}

// errIncomplete means that WAL may still be on its way.
var errIncomplete = errors.New("WAL may be missing")

// check returns why the promotion is refused (PROTOCOL 23.5), or else what it loses. Nothing counts as lost only if
// this node's WAL ends with a shutdown checkpoint, and every server of the source is down, or a standby without more
// WAL. A source that still takes writes always prevents the promotion. The operator can overrule any other doubt.
func (p promotion) check() (loss string, err error) {
	doubt := ""
	if !p.shutdown {
		doubt = "this node has not received a clean shutdown of the source"
	}
	for _, a := range p.source {
		switch {
		case p.demoted && a.err != nil:
			doubt = "the other site may have been promoted since this one was demoted: " + a.err.Error()
		case errors.Is(a.err, pgremote.ErrDown), a.err == nil && a.System != p.system:
		case a.err != nil:
			doubt = "the source may still take writes: " + a.err.Error()
		case !a.Standby && !p.isBucket:
			return "", fmt.Errorf("%s still takes writes: run pgquorum demote there, or shut it down cleanly (docs/guides/replicate.md#promote)", a.name)
		case a.End.Compare(p.end) > 0 && a.End.LSN > p.end.LSN:
			doubt = fmt.Sprintf("%s has %s of WAL that this node lacks", a.name, bytesize.Format(a.End.LSN-p.end.LSN))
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

// checkPeers returns why the nodes could not form a cluster after a promotion, which cannot be taken back. It tries
// that with their offers, in which they describe their data and settings, as those would be afterwards. The first offer
// is this node's. Its WAL is checked apart, since its status lags behind a start of Postgres.
func checkPeers(offers []cluster.Offer) error {
	final := make([]cluster.Offer, len(offers))
	for i, o := range offers {
		if o.Follow != nil {
			o.Waits, o.Follow = "", &cluster.FollowStatus{Promoted: true, End: cluster.Position{LSN: o.Follow.Replayed}}
			if i == 0 {
				o.Follow.End.LSN = max(o.Follow.End.LSN, 1)
			}
		}
		final[i] = o
	}
	_, err := cluster.Genesis(final)
	if _, absent := errors.AsType[*cluster.WaitingError](err); absent {
		return fmt.Errorf("%w: every node must run; start a lost one with an empty volume", err)
	}
	return err
}
