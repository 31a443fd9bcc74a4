// SPDX-License-Identifier: Apache-2.0

package indexcheck

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestVerdict(t *testing.T) {
	now := time.Unix(1e9, 0)
	at := func(ago time.Duration) int64 { return now.Add(-ago).Unix() }
	for _, c := range []struct {
		name    string
		v       Verdict
		version string
		epoch   cluster.Epoch
		want    bool
	}{
		{"of a standby, today", Verdict{"2.41", 0, at(time.Hour), ""}, "2.41", 0, true},
		{"of yesterday", Verdict{"2.41", 0, at(25 * time.Hour), ""}, "2.41", 0, false},
		{"from the future", Verdict{"2.41", 0, at(-time.Hour), ""}, "2.41", 0, false},
		{"of another collation version", Verdict{"2.36", 0, at(time.Hour), ""}, "2.41", 0, false},
		{"of the time before the promotion", Verdict{"2.41", 0, at(time.Minute), ""}, "2.41", 7, false},
		{"of an earlier epoch", Verdict{"2.41", 5, at(time.Minute), ""}, "2.41", 7, false},
		{"of this epoch, however old", Verdict{"2.41", 7, at(99 * time.Hour), ""}, "2.41", 7, true},
		{"of this epoch of another collation version", Verdict{"2.36", 7, at(time.Minute), ""}, "2.41", 7, false},
		{"of a primary that is a standby now", Verdict{"2.41", 7, at(time.Hour), ""}, "2.41", 0, true},
	} {
		if got := c.v.applies(c.version, c.epoch, now); got != c.want {
			t.Errorf("%s: %t", c.name, got)
		}
	}
}

// A corrupt cache is reported once, and then everything is checked again.
func TestDamagedVerdicts(t *testing.T) {
	file := filepath.Join(t.TempDir(), "v")
	if err := os.WriteFile(file, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := loadVerdicts(file); err == nil {
		t.Error("a damaged file was read")
	}
	if v, err := loadVerdicts(file); err != nil || len(v) > 0 {
		t.Errorf("%v, %v", v, err)
	}
}
