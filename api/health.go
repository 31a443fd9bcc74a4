// SPDX-License-Identifier: Apache-2.0

package api

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// The health checks by which load balancers find the primary and the standbys. Their paths and parameters are
// Patroni's. Each is a function of this node's View, and never queries Postgres.
//
// A primary passes only while it has a lease: the permission of a majority to serve for a short time. So one that is
// cut off fails before another is promoted. A node is fenced while its Postgres is in recovery and streams from no
// primary. OwnFollower is set on a node of a standby cluster, which copies another site and has no State.

const (
	// readyLag is the default of ?lag= for /readiness.
	readyLag = cluster.SegmentBytes
	// maxPositionAge is how long the primary's last reported position is used to compute lag. It outlasts any failover,
	// yet a partitioned node soon stops being ready.
	maxPositionAge = 10 * time.Second
)

// checkResult is the result of a health check.
type checkResult struct {
	ok  bool
	why string // if not ok
}

var checkPassed = checkResult{ok: true}

func checkFailed(why string) checkResult { return checkResult{why: why} }

// isPrimary answers /primary: the node accepts writes under a valid lease.
func isPrimary(v *view.View, _ url.Values) checkResult {
	switch {
	case v.Serving():
		return checkPassed
	case v.State == nil:
		return checkFailed("not part of a cluster yet")
	case v.Primary() != v.Self:
		return checkFailed("not the primary")
	case !v.Local.Serving:
		return checkFailed("the primary does not accept clients yet")
	}
	return checkFailed("the primary's lease has expired")
}

// isReplica answers /replica: a standby that serves reads, within ?lag= (PROTOCOL 5.4.g). During an election every node
// is fenced, and readers may stay. Afterwards a node without an upstream fails the check, because it may have diverged.
func isReplica(v *view.View, q url.Values) checkResult {
	switch {
	case v.OwnFollower() != nil && v.OwnFollower().Reads():
	case v.State == nil:
		return checkFailed("not part of a cluster yet")
	case v.Primary() == v.Self:
		return checkFailed("the primary")
	case v.Local.Role != cluster.RoleFollowing && (v.Local.Role != cluster.RoleFenced || v.State.Phase == cluster.PhasePromoted):
		return checkFailed("not following the primary")
	case v.Shut:
		return checkFailed("readers are blocked, because they have exhausted the lock table")
	// If every node is damaged, readers have no better place.
	case v.Local.Damaged() && !v.AllDamaged:
		return checkFailed("its data is damaged")
	// Texts is the result of checking the indexes on text after a change of collations.
	case v.Local.Texts.MissesRows():
		return checkFailed("readers may miss rows, because this image's collations differ from those that built the indexes")
	}
	for key := range q { // Patroni passes ?tag_NAME= only on a node with that tag
		if strings.HasPrefix(key, "tag_") {
			return checkFailed("no node has tags")
		}
	}
	if want := q.Get("replication_state"); want != "" && (want != "streaming" || !v.Local.Streaming) {
		return checkFailed("replication state is not " + want)
	}
	if q.Get("lag") == "" {
		return checkPassed
	}
	return checkLag(v, q, 0, v.Local.ReplayLSN)
}

// checkLag checks a position of this node against ?lag=, or against limit if that is absent.
func checkLag(v *view.View, q url.Values, limit uint64, at cluster.LSN) checkResult {
	if text := q.Get("lag"); text != "" {
		var err error
		if limit, err = parseBytes(text); err != nil {
			return checkFailed(err.Error())
		}
	}
	ahead, known := highestLSN(v)
	if !known {
		return checkFailed("the lag is not known")
	}
	if lag := view.Behind(ahead, at); lag > limit {
		return checkFailed(fmt.Sprintf("%d bytes behind", lag))
	}
	return checkPassed
}

// highestLSN returns the highest LSN that this node has, or that the primary has reported.
func highestLSN(v *view.View) (lsn cluster.LSN, known bool) {
	if f := v.OwnFollower(); f != nil {
		return f.Replayed + cluster.LSN(f.LagBytes), f.LagKnown
	}
	inc := cluster.Incarnation(0)
	if v.State != nil {
		inc = v.State.Primary() // during an election: the last one
	}
	if p := v.Peer(inc); p != nil && p.Status != nil && p.StatusAge <= maxPositionAge {
		return max(p.Status.Position.LSN, v.Local.Position.LSN), true
	}
	return 0, false
}

func isReadOnly(v *view.View, q url.Values) checkResult {
	if v.Serving() {
		return checkPassed
	}
	return isReplica(v, q)
}

// isSync answers both /sync and /quorum, because synchronous replication here is always quorum-based.
func isSync(v *view.View, q url.Values) checkResult {
	if r := isReplica(v, q); !r.ok {
		return r
	}
	if !v.Sync(v.Self) {
		return checkFailed("not a synchronous standby")
	}
	return checkPassed
}

func isAsync(v *view.View, q url.Values) checkResult {
	if r := isReplica(v, q); !r.ok {
		return r
	}
	if v.Sync(v.Self) {
		return checkFailed("a synchronous standby")
	}
	return checkPassed
}

func isReadOnlySync(v *view.View, q url.Values) checkResult {
	if v.Serving() {
		return checkPassed
	}
	return isSync(v, q)
}

// isHealthy answers /health: Postgres accepts connections, in any role.
func isHealthy(v *view.View, _ url.Values) checkResult {
	if v.PostgresUp() {
		return checkPassed
	}
	return checkFailed("postgres does not answer")
}

// isReady answers /readiness: the node serves as primary, or streams with little lag.
func isReady(v *view.View, q url.Values) checkResult {
	switch {
	case v.Serving():
		return checkPassed
	case v.State != nil && v.Primary() == v.Self:
		return isPrimary(v, q)
	case v.State != nil && role(v, v.Self) == status.RoleWitness:
		return checkPassed
	case v.Local.Role != cluster.RoleFollowing || !v.Local.Streaming:
		return checkFailed("not streaming")
	}
	at := v.Local.ReplayLSN
	switch q.Get("mode") {
	case "", "apply":
	case "write":
		at = v.Local.Position.LSN
	default:
		return checkFailed("mode is apply or write")
	}
	return checkLag(v, q, readyLag, at)
}

// units are the memory units of Postgres settings.
var units = []struct {
	suffix string
	bytes  uint64
}{{"kb", 1 << 10}, {"mb", 1 << 20}, {"gb", 1 << 30}, {"tb", 1 << 40}, {"b", 1}, {"", 1}}

// parseBytes parses a size such as 1048576, 16MB or 1 GB.
func parseBytes(text string) (uint64, error) {
	low := strings.ToLower(strings.TrimSpace(text))
	for _, u := range units {
		digits, ok := strings.CutSuffix(low, u.suffix)
		if !ok {
			continue
		}
		n, err := strconv.ParseUint(strings.TrimSpace(digits), 10, 64)
		if err != nil || n > (1<<63)/u.bytes {
			break
		}
		return n * u.bytes, nil
	}
	return 0, fmt.Errorf("parse lag %q: want bytes, kB, MB or GB", text)
}
