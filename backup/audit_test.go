// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"io"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// newFullLab returns an idle cluster with every kind of object. Its base backups begin in segments 1 and 3, on timeline 2.
// Timeline 3 begins in segment 5, pg_wal in 5 too, and segment 6 is partial.
func newFullLab(t *testing.T, key string) *auditLab {
	l := newAuditLab(t, key, key)
	l.nextSegment(false)
	l.nextSegment(true)
	l.requestBackup()
	l.nextSegment(false)
	l.nextSegment(true)
	l.state.Asked = 0
	l.failOver()
	l.nextSegment(false)
	repo := l.repo(key)
	l.must(repo.writeJSON(t.Context(), repo.restoreTestKey(), restoreTest{At: time.Now()}, false))
	l.run(2 * auditAgain)
	return l
}

// TestEveryObjectMayVanish: a restore needs only a base backup and the WAL after it (PROTOCOL 19.18). The next audit claims
// only what is true, and a base backup follows only if nothing else repairs the loss (PROTOCOL 19.17).
func TestEveryObjectMayVanish(t *testing.T) {
	key := newAgeKey()
	var objects []bucket.Info
	synctest.Test(t, func(t *testing.T) { objects = newFullLab(t, key).objects() })
	if len(objects) < 25 {
		t.Fatalf("the bucket has only %v", objects)
	}
	needed := regexp.MustCompile(`wal/0+20+[34]\.|(wal|part)/00000003`)
	storedAgain := regexp.MustCompile(`^lines|(wal|part)/00000003|-18/[a-z]+\.json`)
	for i, o := range objects {
		t.Run(o.Key, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newFullLab(t, key)
				lost, before := l.objects()[i].Key, l.status() // the times in names may differ from run to run
				newest, err := l.restore(key, time.Time{})
				l.must(err)
				l.lose(lost)
				if _, err := l.restore(key, time.Time{}); (err != nil) != needed.MatchString(lost) {
					t.Errorf("a restore before the repair: %v", err)
				}
				l.within(auditInterval, "an audit", func() bool { return l.status().Checked > before.Checked })
				if l.cashClaims(key); l.status().Since == 0 && !l.reports("backup_incomplete") {
					t.Errorf("no claim and no problem: %+v", l.status())
				}
				l.run(time.Minute)
				l.requireWhole(key)
				again := storedAgain.MatchString(lost)
				if _, err := l.open("").Head(t.Context(), lost); again && (err != nil || l.status().Since != before.Since) {
					t.Errorf("it is not stored again: %v, %+v", err, l.status())
				}
				if due := needed.MatchString(lost) && !again || strings.Contains(lost, "/base/"+newest.Base.ID); (l.taken == 3) != due || l.taken > 3 {
					t.Errorf("%d base backups", l.taken)
				}
				if s := l.status(); l.reports("backup_window_shortened") != (s.Since > before.Since) || s.Encrypted != before.Encrypted {
					t.Errorf("before: %+v\nafter: %+v, %v", before, s, s.AllProblems())
				}
			})
		})
	}
}

// requireWhole requires both claims, and a restore with the configuration and the key-value store.
func (l *auditLab) requireWhole(key string) {
	l.t.Helper()
	l.within(0, "both claims", func() bool { return l.healthy() && (l.status().Encrypted != 0) == (key != "") })
	l.cashClaims(key)
	if whole, warnings := restoreVersions(l.t, l.repo(key), time.Unix(l.status().Last.At, 0), time.Time{}); !whole {
		l.t.Errorf("the configuration or the key-value store is not restored: %q", warnings)
	}
}

func TestEverythingVanishes(t *testing.T) {
	for name, prepare := range map[string]func(*auditLab){
		"idle":          func(*auditLab) {},
		"while written": func(l *auditLab) { l.writing = true },
		"during a base backup": func(l *auditLab) {
			l.state.Asked++
			l.within(time.Minute, "it to begin", func() bool { return l.nodes[1].report().Doing != "" })
		},
		"slowly": func(l *auditLab) {
			l.writing = true
			l.lose("question.json")
			l.run(10 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				key := newAgeKey()
				l := newFullLab(t, key)
				prepare(l)
				l.lose("")
				l.within(restPollInterval+probeWait, "the loss to be noticed", func() bool { return l.status().Since == 0 && l.reports("backup_incomplete") })
				l.within(time.Minute, "the repair", l.healthy)
				if l.requireWhole(key); !l.reports("backup_window_shortened") {
					t.Error("the loss leaves no trace")
				}
			})
		})
	}
}

// TestLossOfVersions: without encryption, no base backup copies them.
func TestLossOfVersions(t *testing.T) {
	for _, folder := range []string{"/config/", "/store/"} {
		synctest.Test(t, func(t *testing.T) {
			l := newAuditLab(t, "")
			l.lose(folder)
			l.run(auditInterval + time.Minute)
			l.requireWhole("")
		})
	}
}

// TestAuditDuringOwnBaseBackup: that may take hours, and the claims go on being checked.
func TestAuditDuringOwnBaseBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newAuditLab(t, "")
		l.change(func() { l.hold, l.state.Asked = 2*maxAuditAge, 1 })
		if l.run(maxAuditAge + time.Minute); l.status().Since == 0 || l.status().Doing == "" {
			t.Fatalf("%+v", l.status())
		}
		l.lose("")
		l.within(2*time.Minute, "the loss to be noticed", func() bool { return l.reports("backup_incomplete") })
	})
}

// faultyBucket fails or hangs in reads and listings.
type faultyBucket struct {
	bucket.Bucket
	fault *atomic.Value // such as "list hangs"
}

func (b faultyBucket) request(ctx context.Context, op string) error {
	for b.fault.Load() == op+" hangs" && ctx.Err() == nil {
		wait(ctx, nil, time.Second)
	}
	if b.fault.Load() == op+" fails" {
		return errUnreachable
	}
	return nil
}

func (b faultyBucket) Get(ctx context.Context, key string) (io.ReadCloser, bucket.Info, error) {
	if err := b.request(ctx, "get"); err != nil {
		return nil, bucket.Info{}, err
	}
	return b.Bucket.Get(ctx, key)
}

func (b faultyBucket) List(ctx context.Context, prefix string) ([]bucket.Info, error) {
	if err := b.request(ctx, "list"); err != nil {
		return nil, err
	}
	return b.Bucket.List(ctx, prefix)
}

// TestClaimsExpire: without recent evidence the claims are unknown, which is a problem, and they return with the bucket.
func TestClaimsExpire(t *testing.T) {
	for name, limit := range map[string]time.Duration{
		"get fails": 2 * time.Minute, "get hangs": 2 * time.Minute, "list fails": auditInterval + 2*time.Minute, "list hangs": maxAuditAge,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newAuditLab(t, "")
				var fault atomic.Value
				l.wrap = func(b bucket.Bucket) bucket.Bucket { return faultyBucket{b, &fault} }
				l.start(0, "")
				l.run(3 * time.Minute)
				l.requireWhole("")
				fault.Store(name)
				l.writing = strings.HasPrefix(name, "get")
				l.within(limit, "the problem", func() bool { return l.reports("backup_unverified") })
				if s := l.status(); s != s.Unverified() || l.reports("backup_audit_failed") != (name == "list fails") {
					t.Errorf("%+v, %v", s, s.AllProblems())
				}
				fault.Store("")
				l.within(2*auditRetry, "the claim", l.healthy)
			})
		})
	}
}

// TestKeyRollout: in either order, encryption is claimed only of encrypted objects, and WAL is archived throughout
// (PROTOCOL 19.19).
func TestKeyRollout(t *testing.T) {
	for first, name := range []string{"the primary first", "the standby first"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, key := newAuditLab(t, "", ""), newAgeKey()
				l.change(func() { l.hold, l.state.Asked, l.writing = 30*time.Second, 1, true })
				l.within(time.Minute, "a base backup to begin", func() bool { return l.nodes[1].report().Doing != "" })
				l.start(first, key)
				for range 15 {
					l.run(4 * time.Second)
					l.cashClaims(key)
				}
				if l.nextSegment(false); l.status().Encrypted != 0 || !l.reports("backup_key_differs") {
					t.Errorf("halfway: %+v", l.status())
				}
				l.start(1-first, key)
				l.within(2*time.Minute, "the claim", func() bool { return l.status().Encrypted != 0 && l.healthy() })
				if l.requireWhole(key); l.listedEncryption().Unix() != l.status().Encrypted || l.status().Problems != nil {
					t.Errorf("listed: %s; status: %+v", l.listedEncryption(), l.status())
				}
			})
		})
	}
}

// TestKeyRecordedByARelease: a standby of 0.2.0 records its key while the primary has none.
func TestKeyRecordedByARelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, key := newAuditLab(t, ""), newAgeKey()
		l.must(l.repo(key).useKey(t.Context(), time.Now()))
		if l.nextSegment(false); !l.listedEncryption().IsZero() {
			t.Error("encryption is claimed while plain WAL is written")
		}
		l.within(2*auditAgain, "the primary to stop", func() bool { return l.reports("backup_key_missing") })
		l.start(0, key)
		l.run(time.Hour)
		l.requestBackup() // the plain WAL is now too old to be read again
		l.requireWhole(key)
	})
}

// TestRetentionIsNoLoss also checks that it keeps the base backup before one that has lost a file.
func TestRetentionIsNoLoss(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l := newAuditLab(t, "")
			first := l.status().Since
			l.nodes[0].Keep = 30 * time.Minute
			l.nextSegment(true)
			l.requestBackup()
			second := baseID("pg1", time.Unix(l.status().Last.At, 0))
			if l.run(31 * time.Minute); damaged {
				l.lose(second + "/base.tar")
			}
			l.requestBackup()
			if l.requireWhole(""); (l.status().Since == first) != damaged || l.status().Problems != nil {
				t.Errorf("damaged: %t: %+v, %v", damaged, l.status(), l.status().AllProblems())
			}
		})
	}
}

// TestUpgradeIsNoLoss: the repository of the new major version begins empty.
func TestUpgradeIsNoLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newAuditLab(t, "", "")
		l.run(time.Minute)
		old := l.status().Since
		l.must(os.WriteFile(l.data+"/PG_VERSION", []byte("19\n"), 0o600))
		l.failOver()
		l.within(time.Minute, "the first base backup", func() bool { return l.status().Problems != nil || l.status().Since > old })
		if all := l.status().AllProblems(); all != nil {
			t.Error(all)
		}
	})
}

// TestBackupCountsDuringItsRestoreTest: the job has stored the first base backup, and goes on.
func TestBackupCountsDuringItsRestoreTest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newFullLab(t, newAgeKey()).nodes[0]
		state, _ := a.currentState()
		sched := &baseScheduler{key: state.shipperKey(), job: 1, assignee: state.Self}
		sched.listedAt, sched.dueAt = time.Now().Add(-2*auditAgain), time.Now().Add(auditInterval)
		if err := a.schedule(t.Context(), sched, state); err != nil || sched.job != 1 || sched.since.IsZero() {
			t.Errorf("job %d, restorable since %s: %v", sched.job, sched.since, err)
		}
	})
}
