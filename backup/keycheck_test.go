// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// setKeys restarts the nodes in turn, the primary last.
func (l *auditLab) setKeys(keys string) {
	for i := range slices.Backward(l.nodes) {
		l.start(i, keys)
		l.run(3 * time.Minute)
	}
}

// TestOldKeyDropped: the claims cover only what today's keys decrypt (PROTOCOL 19.24).
func TestOldKeyDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, key := newAgeKey(), newAgeKey()
		l := newAuditLab(t, old)
		first := l.status().Since
		l.nextSegment(true)
		l.setKeys(key + "," + old)
		l.nextSegment(true)
		l.setKeys(key)
		if _, err := l.restore(key, time.Unix(first, 0)); !errors.Is(err, bucket.ErrNoKey) {
			t.Fatalf("a restore of the first backup: %v", err)
		}
		l.cashClaims(key)
		s := l.status()
		if s.Since <= first || len(s.AllProblems()) != 1 || !strings.Contains(s.AllProblems().Trouble().String(), currentKey(l.open(old))) || l.taken != 2 {
			t.Errorf("%d base backups: %+v, %v", l.taken, s, s.AllProblems())
		}
		c, err := ReadCatalog(t.Context(), l.open(key))
		if l.must(err); c.Lines[0].From.Unix() != s.Since || !c.Lines[0].Bases[0].KeyMissing || c.Lines[0].Bases[1].KeyMissing {
			t.Errorf("the list: %+v", c)
		}
		if l.setKeys(key + "," + old); l.status().Since != first || l.status().Problems != nil {
			t.Errorf("with the key again: %+v", l.status())
		}
	})
}

// TestNewBackupNeedsOldKey: it has the new key, but begins in WAL with the old one. So does its first replacement.
func TestNewBackupNeedsOldKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, key := newAgeKey(), newAgeKey()
		l := newAuditLab(t, old, old)
		l.nextSegment(false)
		l.setKeys(key + "," + old)
		l.setKeys(key)
		if p, err := l.restore(key, time.Time{}); !errors.Is(err, bucket.ErrNoKey) || p != nil && p.Base.Key != currentKey(l.open(key)) {
			t.Fatalf("a restore: %v", err)
		}
		if s := l.status(); s.Since != 0 || !l.reports("backup_undecryptable") || l.taken > 5 {
			t.Fatalf("%d base backups: %+v", l.taken, s)
		}
		l.nextSegment(true)
		l.within(standbyWait, "a replacement", func() bool { return l.status().Since != 0 })
		l.cashClaims(key)
	})
}

func TestMonthlyBackupNeedsOldKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key := newAgeKey()
		l := newAuditLab(t, key)
		first := l.status().Since
		l.must(l.repo(key).describeMonthly(t.Context(), nil, []BaseBackup{{ID: "old", Key: "another"}}))
		l.within(auditInterval, "the problem", func() bool { return l.reports("backup_undecryptable") && l.status().Since == first })
	})
}
