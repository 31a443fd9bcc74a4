// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

func (b faultyBucket) Put(ctx context.Context, key string, r io.Reader, o bucket.Options) error {
	op := "put"
	if strings.Contains(key, "/base/") {
		op = "upload"
	}
	if err := b.request(ctx, op); err != nil {
		return err
	}
	return b.Bucket.Put(ctx, key, r, o)
}

func (n servedNode) reports(code cluster.ProblemCode) bool {
	return len(n.report().AllProblems().With(code)) > 0
}

func (l *auditLab) quiet() bool {
	return l.healthy() && l.status().Problems == nil && l.nodes[1].report().Problems == nil
}

// startFaulty restarts a node with a faultyBucket.
func (l *auditLab) startFaulty(i int) *atomic.Value {
	var fault atomic.Value
	l.wrap = func(b bucket.Bucket) bucket.Bucket { return faultyBucket{b, &fault} }
	l.start(i, "")
	l.run(3 * time.Minute)
	l.within(0, "no problem", l.quiet)
	return &fault
}

// TestStandbyHasAnotherStore: it says so, and writes nothing there, until the primary has that store too (PROTOCOL 19.25).
func TestStandbyHasAnotherStore(t *testing.T) {
	for _, staleCopy := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l, other := newAuditLab(t, "", ""), t.TempDir()
			if staleCopy {
				l.must(os.CopyFS(other, os.DirFS(l.dir)), os.RemoveAll(other+"/01234567-18/access"))
			}
			l.write(8)
			l.within(time.Minute, "archiving", func() bool { return l.status().Sent == l.state.End })
			l.dir = other
			before := len(l.objects())
			l.start(1, "")
			l.within(time.Minute, "the problem", func() bool { return l.nodes[1].reports("backup_inaccessible") })
			if len(l.objects()) != before {
				t.Errorf("the standby has written: %v", l.objects())
			}
			l.start(0, "")
			l.within(2*time.Minute, "the end of the rollout", l.quiet)
		})
	}
}

// TestAccessIsLost: an idle cluster notices, and the problem ends with its cause.
func TestAccessIsLost(t *testing.T) {
	for _, c := range []struct {
		node  int
		fault string
	}{{1, "get fails"}, {1, "list hangs"}, {1, "put fails"}, {0, "put fails"}} {
		synctest.Test(t, func(t *testing.T) {
			l := newAuditLab(t, "", "")
			fault := l.startFaulty(c.node)
			fault.Store(c.fault)
			l.within(time.Hour+5*time.Minute, c.fault, func() bool { return l.nodes[c.node].reports("backup_inaccessible") })
			fault.Store("")
			l.within(2*time.Minute, "its end", l.quiet)
		})
	}
}

func TestStandbyLacksOldKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, key := newAgeKey(), newAgeKey()
		l := newAuditLab(t, old, old)
		l.start(0, key+","+old)
		if l.run(3 * time.Minute); l.nodes[1].report().Failed == "" || l.nodes[1].report().AllProblems().Trouble().String() != "" {
			t.Errorf("halfway through the rollout: %+v", l.nodes[1].report())
		}
		l.within(2*standbyWait, "the primary to step in", func() bool { return l.taken == 2 && l.healthy() })
		l.start(1, key+","+old)
		l.run(time.Minute)
		l.within(0, "no problem after the rollout", l.quiet)
		l.start(1, key)
		l.within(time.Minute, "the problem", func() bool {
			return l.nodes[1].reports("backup_undecryptable") && l.nodes[1].report().AllProblems().Trouble().String() != ""
		})
	})
}

// TestFallbackIsReported: the standby passes its checks, and fails only at base backups.
func TestFallbackIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newAuditLab(t, "", "")
		fault := l.startFaulty(1)
		fault.Store("upload fails")
		l.lose("/base/")
		l.within(2*auditInterval, "the primary to step in", func() bool { return l.healthy() && l.status().Last.Node == "pg1" })
		if !l.reports("backup_fallback") {
			t.Errorf("its success hides %q", l.nodes[1].report().Failed)
		}
		fault.Store("")
		if l.requestBackup(); l.reports("backup_fallback") {
			t.Error("the problem outlasts its remedy")
		}
	})
}
