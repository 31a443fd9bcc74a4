// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"cmp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
)

// TestFitnessInPlace is the table of PROTOCOL 27.1.a and 27.6.b. The image has Postgres 17.
func TestFitnessInPlace(t *testing.T) {
	const old = lib + "/data"
	for _, c := range []struct {
		name, data, placed, member, kit string
		mounts                          string
		exchanges, fills, standby       bool
		dir, runs                       string
	}{
		{name: "a first swap", data: d17 + "=17", runs: "script node plain"},
		{name: "a new volume", runs: "script plain"},
		{name: "a restore", fills: true, runs: "node"},
		{name: "a restore beside the user's volume", mounts: oldLine, fills: true},
		{name: "a restore without a volume of the user's", mounts: noLine, fills: true, runs: "node"},
		{name: "an order that has been carried out", data: d17 + "=17", placed: d17, fills: true, runs: "script node plain"},
		{name: "an unfinished restore", placed: d17, exchanges: true, runs: "node"},
		{name: "half an exchange", data: d17 + "=17", placed: d17, exchanges: true, standby: true, runs: "script node"},
		{name: "the user's standby", data: d17 + "=17", placed: d17, standby: true, runs: "script plain"},
		{name: "lost data", placed: d17},
		{name: "other data", data: old + "=17"},
		{name: "other data, and a restore", data: old + "=17", fills: true},
		{name: "a new tag", data: old + "=16", placed: old, kit: "16", dir: old, runs: "script node"},
		{name: "a new tag too early", data: old + "=16", placed: old, dir: old, runs: "script"},
		{name: "after the upgrade", data: old + "=17", placed: old, dir: old, runs: "script node plain"},
		{name: "an older tag", data: d17 + "=18", placed: d17, kit: "18", runs: "script"},
		{name: "a member's volume", data: d17 + "=17", member: lib + "/pgquorum"},
		{name: "a grown volume", data: lib + "/pgquorum-cluster/data=17", member: lib + "/pgquorum-cluster/pgquorum"},
	} {
		a, f := Request{DataDir: d17, Major: "17", InPlace: true}, factsOf(cmp.Or(c.mounts, newLine), c.data, c.member)
		if c.placed != "" {
			f.Placed, f.Kits = []Placed{{c.placed, c.exchanges}}, map[string][]string{datadir.StateInPlace(c.placed): {c.kit}}
		}
		if c.standby {
			f.Data[0].Standby = true
		}
		if c.dir == "" {
			c.dir = d17
		}
		l := FindLayout(a, f)
		fit := l.FitnessInPlace(a, f, c.fills)
		var runs []string
		for i, may := range []bool{fit.Script, fit.NoNode == "", fit.NoPlain == ""} {
			if may {
				runs = append(runs, []string{"script", "node", "plain"}[i])
			}
		}
		if got := strings.Join(runs, " "); got != c.runs || l.DataDir != c.dir || l.StateDir != datadir.StateInPlace(c.dir) {
			t.Errorf("%s: %q may run on %+v, want %q on %s: %+v", c.name, got, l, c.runs, c.dir, fit)
		}
	}
}
