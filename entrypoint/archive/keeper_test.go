// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/entrypoint/subprocess"
)

// TestStall: process 1 tells of backups that stand still, whatever their own process says.
func TestStall(t *testing.T) {
	busy, standby := backup.Scene{Primary: true, End: 1000}, backup.Scene{Follows: true, End: 1000}
	for _, c := range []struct {
		name  string
		scene backup.Scene
		says  func(second int) *cluster.Archive // nil: nothing
		want  string
	}{
		{"it never speaks", busy, func(int) *cluster.Archive { return nil }, "nothing has reached the bucket for 3m0s"},
		{"it begins again and again", busy, func(s int) *cluster.Archive { return &cluster.Archive{Sent: cluster.LSN(s % 2 * 500)} }, "nothing has reached"},
		{"it knows why", busy, func(int) *cluster.Archive { return &cluster.Archive{Trouble: "access denied"} }, "access denied"},
		{"it is slow", busy, func(s int) *cluster.Archive { return &cluster.Archive{Sent: cluster.LSN(s / 60)} }, ""},
		{"nothing is written", busy, func(int) *cluster.Archive { return &cluster.Archive{Sent: 1000} }, ""},
		{"a standby", standby, func(int) *cluster.Archive { return nil }, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			var told cluster.Archive
			k, now := &Keeper{Tell: func(a cluster.Archive) { told = a }}, time.Unix(1e9, 0)
			for second := range 181 {
				if said := c.says(second); said != nil {
					k.heard(*said)
				}
				k.watch(c.scene, now.Add(time.Duration(second)*time.Second))
			}
			if stalled := c.want != ""; !strings.Contains(told.Trouble, c.want) || stalled != (told.Trouble != "") || stalled != (told.AgeS > 170) {
				t.Errorf("after three minutes it is %d s behind, with the trouble %q; want %q", told.AgeS, told.Trouble, c.want)
			}
			k.heard(cluster.Archive{Sent: 1000})
			k.watch(c.scene, now.Add(182*time.Second))
			if told != (cluster.Archive{Sent: 1000}) {
				t.Errorf("all is sent, and it tells %+v", told)
			}
		})
	}
}

// TestChildReadsNothing: a child that hangs does not hold up process 1, and is replaced.
func TestChildReadsNothing(t *testing.T) {
	ours, theirs, err := subprocess.Pair(order{})
	if err != nil {
		t.Fatal(err)
	}
	defer theirs.Close()
	killed := make(chan struct{})
	k := &Keeper{control: ours, kill: func() error { close(killed); return nil }}
	go func() {
		for end := cluster.LSN(0); k.control != nil; end++ {
			k.show(backup.Scene{End: end})
		}
	}()
	select {
	case <-killed:
	case <-time.After(time.Minute):
		t.Error("it waits for the child")
	}
}
