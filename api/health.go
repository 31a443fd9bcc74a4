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

const (
	// readyLag is how far behind a node that is ready may be, unless ?lag= says otherwise.
	readyLag = cluster.SegmentBytes
	// lagKnownFor is how long a standby's lag may be computed from the last position that the primary told. It is longer than
	// any failover, and short enough that a node that is cut off does not call itself ready for long.
	lagKnownFor = 10 * time.Second
)

// verdict is the answer to a health check.
type verdict struct {
	ok  bool
	why string // when it is not
}

var yes = verdict{ok: true}

func no(why string) verdict { return verdict{why: why} }

// isPrimary is the answer to /primary: clients may write here, now, under a lease that runs.
func isPrimary(v *view.View, _ url.Values) verdict {
	switch {
	case v.Serving():
		return yes
	case v.State == nil:
		return no("not part of a cluster yet")
	case v.Primary() != v.Self:
		return no("not the primary")
	case !v.Local.Serving:
		return no("the primary does not let clients in yet")
	}
	return no("the primary's lease has run out")
}

// isStandbyLeader always says no: a cluster here never follows another one.
func isStandbyLeader(*view.View, url.Values) verdict { return no("not a standby cluster") }

// isReplica is the answer to /replica: a standby that answers reads, no further behind than ?lag= says (PROTOCOL 5.4.g). During an election every
// node is fenced, and readers may stay. Afterwards a node that follows nobody says no, because it may have data that the cluster
// does not have.
func isReplica(v *view.View, q url.Values) verdict {
	switch {
	case v.State == nil:
		return no("not part of a cluster yet")
	case v.Primary() == v.Self:
		return no("the primary")
	case v.Local.Role != cluster.RoleFollowing && (v.Local.Role != cluster.RoleFenced || v.State.Phase == cluster.PhasePromoted):
		return no("not following the primary")
	case v.Shut:
		return no("readers are kept out, because they have used up all locks")
	case v.Local.Texts.MissesRows():
		return no("readers may miss rows, because the collations of this image are not those that sorted the data")
	}
	for key := range q {
		if strings.HasPrefix(key, "tag_") {
			return no("no node has tags")
		}
	}
	if want := q.Get("replication_state"); want != "" && (want != "streaming" || !v.Local.Streaming) {
		return no("replication state is not " + want)
	}
	if q.Get("lag") == "" {
		return yes
	}
	return within(v, q, 0, v.Local.ReplayLSN)
}

// within checks a position of this node against ?lag=.
func within(v *view.View, q url.Values, limit uint64, at cluster.LSN) verdict {
	if text := q.Get("lag"); text != "" {
		var err error
		if limit, err = parseBytes(text); err != nil {
			return no(err.Error())
		}
	}
	ahead, known := newest(v)
	if !known {
		return no("the lag is not known")
	}
	if lag := view.Behind(ahead, at); lag > limit {
		return no(fmt.Sprintf("%d bytes behind", lag))
	}
	return yes
}

// newest is the furthest position that this node has, or has heard of from the primary.
func newest(v *view.View) (lsn cluster.LSN, known bool) {
	inc := cluster.Incarnation(0)
	if v.State != nil {
		inc = v.State.Primary() // during an election: the last one
	}
	if p := v.Peer(inc); p != nil && p.Status != nil && p.StatusAge <= lagKnownFor {
		return max(p.Status.Position.LSN, v.Local.Position.LSN), true
	}
	return 0, false
}

func isReadOnly(v *view.View, q url.Values) verdict {
	if v.Serving() {
		return yes
	}
	return isReplica(v, q)
}

// isSync is the answer to both /sync and /quorum, because every synchronous standby here belongs to a quorum.
func isSync(v *view.View, q url.Values) verdict {
	if r := isReplica(v, q); !r.ok {
		return r
	}
	if !v.Sync(v.Self) {
		return no("not a synchronous standby")
	}
	return yes
}

func isAsync(v *view.View, q url.Values) verdict {
	if r := isReplica(v, q); !r.ok {
		return r
	}
	if v.Sync(v.Self) {
		return no("a synchronous standby")
	}
	return yes
}

func isReadOnlySync(v *view.View, q url.Values) verdict {
	if v.Serving() {
		return yes
	}
	return isSync(v, q)
}

// isHealthy is the answer to /health: Postgres answers its clients, in whatever role.
func isHealthy(v *view.View, _ url.Values) verdict {
	if v.PostgresUp() {
		return yes
	}
	return no("postgres does not answer")
}

// isReady is the answer to /readiness: the node serves, or it streams and is not far behind.
func isReady(v *view.View, q url.Values) verdict {
	switch {
	case v.Serving():
		return yes
	case v.State != nil && v.Primary() == v.Self:
		return isPrimary(v, q)
	case v.State != nil && role(v, v.Self) == status.RoleWitness:
		return yes
	case v.Local.Role != cluster.RoleFollowing || !v.Local.Streaming:
		return no("not streaming")
	}
	at := v.Local.ReplayLSN
	switch q.Get("mode") {
	case "", "apply":
	case "write":
		at = v.Local.Position.LSN
	default:
		return no("mode is apply or write")
	}
	return within(v, q, readyLag, at)
}

// units are the ones that Postgres has for its settings.
var units = []struct {
	suffix string
	bytes  uint64
}{{"kb", 1 << 10}, {"mb", 1 << 20}, {"gb", 1 << 30}, {"tb", 1 << 40}, {"b", 1}, {"", 1}}

// parseBytes reads a size such as 1048576, 16MB or 1 GB.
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
