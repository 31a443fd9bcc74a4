// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
)

func at(t cluster.Timeline, lsn cluster.LSN) cluster.Position {
	return cluster.Position{Timeline: t, LSN: lsn}
}

func primary(end cluster.Position, history ...cluster.HistoryEntry) answer {
	return answer{name: "old", System: 7, End: end, History: history}
}

func standby(end cluster.Position) answer {
	a := primary(end)
	a.Standby = true
	return a
}

var (
	down     = answer{err: pgremote.ErrDown}
	stranger = answer{name: "other", System: 8, End: at(9, 900)}
)

// outcome is an error's text, or else a value's.
func outcome[T comparable](v T, err error) string {
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("=%v.", v)
}

func TestChoose(t *testing.T) {
	for name, c := range map[string]struct {
		all     []answer
		present int
		want    string
	}{
		"the primary":                   {[]answer{standby(at(1, 100)), down, primary(at(1, 90))}, 0, "=2."},
		"not a former primary":          {[]answer{primary(at(1, 200)), standby(at(2, 100))}, 0, "=1."},
		"the present standby":           {[]answer{standby(at(1, 100)), standby(at(1, 90))}, 1, "=1."},
		"unless it has no more to give": {[]answer{standby(at(1, 100)), {Identity: standby(at(1, 90)).Identity, idle: true}}, 1, "=0."},
		"else the one with most WAL":    {[]answer{down, standby(at(1, 90)), standby(at(1, 100))}, 0, "=2."},
		"never another system":          {[]answer{stranger, standby(at(1, 1))}, -1, "=1."},
		"which is reported if alone":    {[]answer{stranger}, -1, "other has another database"},
		"and so is a vanished source":   {[]answer{down}, 0, "does not answer"},
	} {
		if got := outcome(choose(c.all, 7, c.present)); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

// TestFit: only a little abandoned WAL justifies replacing a copy (PROTOCOL 23.4).
func TestFit(t *testing.T) {
	source := primary(at(3, 1<<30), cluster.HistoryEntry{Timeline: 1, Switch: 500})
	for own, want := range map[cluster.Position]string{
		at(1, 500): "=false.", at(3, 1<<30): "=false.", at(1, 501): "=true.", at(2, 600): "=true.", at(1, 500+maxAbandoned): "=true.",
		at(1, 501+maxAbandoned): "has abandoned 16 MB", at(3, 1<<30+1): "has less WAL", at(4, 600): "has less WAL",
	} {
		fork, err := fit(walEnd{Position: own}, source, false)
		if got := outcome(fork != 0, err); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", own, got, want)
		}
	}
}

func TestLag(t *testing.T) {
	now := time.Unix(1000, 0)
	for _, c := range []struct {
		replayed             cluster.LSN
		lastCommit, caughtUp time.Time
		bytes                uint64
		age                  time.Duration
	}{
		{100, time.Unix(1, 0), now, 0, 0},
		{120, time.Time{}, time.Time{}, 0, 0},
		{60, time.Unix(1, 0), time.Unix(999, 0), 40, time.Second}, // the source was idle
		{60, time.Unix(990, 0), time.Unix(900, 0), 40, 10 * time.Second},
		{60, time.Unix(1005, 0), time.Time{}, 40, 0}, // its clock is ahead
		{60, time.Time{}, time.Time{}, 40, 0},
	} {
		if bytes, age := lag(100, c.replayed, c.lastCommit, c.caughtUp, now); bytes != c.bytes || age != c.age {
			t.Errorf("%+v: %d bytes, %s", c, bytes, age)
		}
	}
}

// TestPromotion: a promotion loses nothing unless it is told to, and never makes a second primary knowingly (PROTOCOL 23.5).
func TestPromotion(t *testing.T) {
	const fine, loses = "=.", "=whatever the source has committed after 0/64 (the last commit replayed here is of 1970-01-01 00:00:05 UTC)."
	for name, c := range map[string]struct {
		promotion
		careful, forced string
	}{
		"a clean shutdown":         {promotion{source: []answer{down, standby(at(1, 100))}, shutdown: true}, fine, fine},
		"a demotion taken back":    {promotion{source: []answer{standby(at(1, 100))}, shutdown: true, demoted: true}, fine, fine},
		"its own shutdown":         {promotion{source: []answer{down, standby(at(1, 100))}, shutdown: true, demoted: true}, "may have been promoted", loses},
		"a crash":                  {promotion{source: []answer{down}}, "not received a clean shutdown", loses},
		"a primary":                {promotion{source: []answer{down, primary(at(2, 100))}, shutdown: true}, "still takes writes", "still takes writes"},
		"a standby with more":      {promotion{source: []answer{standby(at(1, 4196))}, shutdown: true}, "old has 4 kB of WAL", loses},
		"a server that refuses us": {promotion{source: []answer{{err: errors.New("wrong password")}}, shutdown: true}, "may still take writes", loses},
		"complete backups":         {promotion{source: []answer{primary(at(1, 100))}, isBucket: true, shutdown: true}, fine, fine},
		"backups of a lost site":   {promotion{source: []answer{primary(at(1, 100))}, isBucket: true}, "not received a clean shutdown", loses},
		"backups that go on":       {promotion{source: []answer{primary(at(1, 4196))}, isBucket: true, shutdown: true}, "old has 4 kB of WAL", loses},
	} {
		c.system, c.end, c.lastCommit = 7, at(1, 100), time.Unix(5, 0)
		for _, want := range []string{c.careful, c.forced} {
			if got := outcome(c.check()); !strings.Contains(got, want) {
				t.Errorf("%s, may lose %t: %s, want %s", name, c.mayLose, got, want)
			}
			c.mayLose = true
		}
	}
}

// TestCheckPeers: what would keep the cluster from forming is found while the promotion can still be refused.
func TestCheckPeers(t *testing.T) {
	for want, change := range map[string]func([]cluster.Offer) []cluster.Offer{
		"=true.": func(o []cluster.Offer) []cluster.Offer { return o },
		"=true": func(o []cluster.Offer) []cluster.Offer { // Postgres has just started
			o[0].Follow.Replayed, o[1].Follow.Replayed = 0, 0
			return o
		},
		"b: every node must run":   func(o []cluster.Offer) []cluster.Offer { return o[:1] },
		"PGQUORUM_DURABILITY":      func(o []cluster.Offer) []cluster.Offer { o[1].Settings.Mode = cluster.ModeAsync; return o },
		"followed different serve": func(o []cluster.Offer) []cluster.Offer { o[1].System = 8; return o },
	} {
		var offers []cluster.Offer
		for i, name := range []cluster.NodeName{"a", "b"} {
			offers = append(offers, cluster.Offer{
				Name: name, Inc: cluster.Incarnation(i + 1), System: 7, Waits: "it follows", Follow: &cluster.FollowStatus{Replayed: 100},
				Settings: cluster.FormationSettings{Peers: []cluster.NodeName{"a", "b"}},
			})
		}
		if got := outcome(true, checkPeers(change(offers))); !strings.Contains(got, want) {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

func TestSlotName(t *testing.T) {
	seen := map[string]bool{}
	for _, name := range []string{
		SlotName("a", "pg1"), SlotName("b", "pg1"), SlotName("a", "Pg-1.example"), SlotName("a", "pg_1_example"),
		SlotName("a", cluster.NodeName(strings.Repeat("n", 62)+"1")), SlotName("a", cluster.NodeName(strings.Repeat("n", 62)+"2")),
	} {
		if seen[name] || !regexp.MustCompile(`^[a-z0-9_]{1,63}$`).MatchString(name) {
			t.Errorf("%s is invalid or not unique", name)
		}
		seen[name] = true
	}
}

func TestCheckAddress(t *testing.T) {
	for address, want := range map[string]string{
		"postgresql://u:p@h": "=true.", "file:///backup": "=true.", "3f9a2c1b-18@file:///backup": "=true.",
		"host=old user=mover": "must begin with postgresql://", "postgresql://old": "has no USER@",
	} {
		if got := outcome(true, CheckAddress(address, bucket.Credentials{})); !strings.Contains(got, want) {
			t.Errorf("%s: %s", address, got)
		}
	}
}
