// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Only the primary writes WAL to the repository, the cluster's folder in the bucket. But any node may be the next
// primary, or the last one left to restore on, and each has its own mount, credentials and keys. So each node proves
// that it could use the repository (PROTOCOL 19.25):
//
//  1. A standby lists it, and must find the WAL that the primary has reported as sent. A directory that is not shared,
//     or an old copy of the bucket, fails here. It also tries its keys on what is stored.
//  2. Only then does it write a small object. The primary begins with this step, since it lists regularly anyway.

const (
	accessInterval = time.Hour // requests cost money
	accessAttempts = 3         // that fail in a row before it is a problem
	accessTimeout  = 5 * time.Minute
)

// accessCause changes when the next check should not wait for accessInterval.
type accessCause struct {
	key             shipperKey
	writes          string // the primary's destination
	asked           int    // the number of base backups that operators have requested
	since, lastBase int64  // the start of the recovery window, and the time of the newest base backup
}

// accessCheck is a node's state between its checks.
type accessCheck struct {
	a        *Archiver
	cause    accessCause // of the last one
	dueAt    time.Time
	failures int // in a row

	metadata map[objectVersion]json.RawMessage // from the last listing, so that unchanged objects are not read again
	keys     keyCheck
}

func (c *accessCheck) run(ctx context.Context) {
	for ctx.Err() == nil {
		state, changed := c.a.currentState()
		// Told is the primary's report on the archive.
		told := state.Told
		cause := accessCause{state.shipperKey(), told.Writes, told.Asked, told.Since, cmp.Or(told.Last, &cluster.BaseBackup{}).At}
		// Nothing is checked unless the primary archives. If it does not, it reports the reason itself, and the
		// repository may be another cluster's.
		archiving := told.Writes != "" && told.Sent != 0 && told.Blocked == ""
		// Only a standby that follows checks, and the writer: a primary to which no other one has objected.
		takesPart := state.Follows || c.a.writerFor(state) != nil
		if due := cause != c.cause || !time.Now().Before(c.dueAt); due && archiving && takesPart {
			if cause.key != c.cause.key {
				c.failures = 0
			}
			c.cause = cause
			c.conclude(state, c.check(ctx, state))
		}
		wait(ctx, changed, auditRetry)
	}
}

// conclude reports the result of a check, and schedules the next.
func (c *accessCheck) conclude(state ClusterState, err error) {
	next, problem := auditRetry, ""
	c.failures++
	switch {
	case err == nil:
		next, c.failures = accessInterval, 0
	case c.failures >= accessAttempts:
		next, problem = auditAgain, err.Error()
	}
	c.dueAt = time.Now().Add(next)
	c.report(state, func(t *problems) { t.noAccess = problem })
}

// report drops a result if the node has another role by now.
func (c *accessCheck) report(state ClusterState, change func(*problems)) {
	c.a.updateStatus(func(_ *cluster.Archive, t *problems) {
		if c.a.state.Primary == state.Primary {
			change(t)
		}
	})
}

func (c *accessCheck) check(ctx context.Context, state ClusterState) error {
	a := c.a
	// No context ends a call to a share that hangs.
	defer time.AfterFunc(accessTimeout, func() {
		c.report(state, func(t *problems) {
			t.noAccess = fmt.Sprintf("this node's check of %s has not ended after %s", a.Bucket, accessTimeout)
		})
	}).Stop()
	repo, err := c.read(ctx, state)
	if err != nil {
		return fmt.Errorf("this node cannot read those of the primary: %w", err)
	}
	if err := repo.writeJSON(ctx, repo.key("access", a.Node+".json"), time.Now().UTC(), false); err != nil {
		return fmt.Errorf("this node cannot write any: %w", err)
	}
	return nil
}

// read returns the writer's repository, once this node has found the newest WAL there, and has tried its keys.
func (c *accessCheck) read(ctx context.Context, state ClusterState) (*Repository, error) {
	if probe := c.a.writerFor(state); probe != nil { // the primary's own audits list and try the keys
		return probe.repo, nil
	}
	facts, err := c.a.repositoryFacts(state)
	if err != nil {
		return nil, err
	}
	repo, err := locateRepository(ctx, c.a.Bucket, facts)
	if err != nil {
		return nil, err
	}
	l, err := repo.list(ctx, c.metadata)
	if err != nil {
		return nil, err
	}
	bases, errBases := l.baseBackups(ctx)
	key, _, errKey := l.readListed[keyRecord](ctx, repo.key(keyFile))
	// The primary keeps replacing a random token in the repository, and the cluster remembers the last few. An unknown
	// one means that this node sees another repository. The state is read again, since the listing may have taken long.
	now, _ := c.a.currentState()
	_, errClaim := repo.checkClaim(ctx, now)
	if err := cmp.Or(errBases, errKey, errClaim); err != nil && !errors.Is(err, errForeignWriter) {
		return nil, err
	}
	s := l.inventory(state.lineage(repo), bases)
	if s.storedEnd() < state.Told.Sent || errClaim != nil {
		return nil, fmt.Errorf("on this node, %s lacks what the primary has stored last", repo.bucket)
	}
	u, err := c.keys.run(ctx, s, key)
	if err != nil {
		return nil, err
	}
	if repo.lacksKey(key.ID) {
		u = undecryptable{key: key.ID, newest: true}
	}
	c.metadata = l.read
	c.report(state, func(t *problems) { t.undecryptable = u.problem() })
	return repo, nil
}

// describeFallback names the standbys that have failed to take the newest base backup before another node took it, or returns "".
// A restart clears a node's failure, and may have removed the cause. Damaged pages have their own problem.
func describeFallback(bases []BaseBackup, standbys []StandbyInfo, failedAt map[cluster.Incarnation]time.Time) string {
	var failures []string
	for _, s := range standbys {
		// failedAt has the standbys on which a base backup has failed, and Made is when their last job was ordered.
		_, blamed := failedAt[s.ID]
		next := slices.IndexFunc(bases, func(b BaseBackup) bool { return b.Began.UnixMilli() > s.Made })
		replacedByNewest := next >= 0 && next == len(bases)-1
		if blamed && replacedByNewest && s.Failed != "" && !s.FoundDamage {
			failures = append(failures, s.Failed)
		}
	}
	if len(failures) == 0 {
		return ""
	}
	return bases[len(bases)-1].Node + " took the newest base backup after it had failed on " + strings.Join(failures, "; and on ")
}
