// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"maps"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
)

func TestSettingsOfAServerFollow(t *testing.T) {
	const file, argument = "configuration file", "command line"
	conf, auto := cluster.FileConf.Key, cluster.FileAuto.Key
	files, last := cluster.ConfigValues{auto("timezone"): "UTC", conf("app.own"): "1"}, sourceConfig{}
	follow := func(from pgremote.Config, want cluster.ConfigValues, named string) {
		t.Helper()
		c := configOfServer(from).keeping(last.Values)
		if files, last = files.With(c.edits(last.Values, files)), c; !maps.Equal(files, want) {
			t.Errorf("the files have %v, want %v", files, want)
		}
		if got := strings.Join(append(c.differences(files, files), c.Gaps...), "\n"); !strings.Contains(got, named) {
			t.Errorf("%q lacks %q", got, named)
		}
	}
	zone := pgremote.Setting{Name: "TimeZone", Value: "Japan", Source: argument}
	want := cluster.ConfigValues{conf("timezone"): "Japan", conf("app.own"): "1", auto("work_mem"): "7MB", conf("jit"): "off", hbaKey: "host all a all reject"}
	follow(pgremote.Config{Rules: map[cluster.ConfigFile]string{cluster.FileHBA: want[hbaKey]}, Settings: []pgremote.Setting{
		zone, {Name: "work_mem", Value: "7MB", Source: file, File: "/d/postgresql.auto.conf"}, {Name: "jit", Value: "off", Source: file},
		{Name: "port", Value: "1", Source: argument}, {Name: "fsync", Value: "off", Source: file},
		{Name: "archive_command", Value: "x", Source: file}, {Name: "default_transaction_read_only", Value: "on", Source: file},
	}}, want, "do not follow: archive_command, default_transaction_read_only")

	follow(pgremote.Config{}, want, "cannot be read") // the role has lost its privileges

	files[conf("timezone")], want[conf("timezone")] = "edited here", "edited here"
	delete(want, auto("work_mem"))
	follow(pgremote.Config{Settings: []pgremote.Setting{zone, {Name: "work_mem", Source: "default"}, {Name: "jit", Value: "on", Source: "user"}}}, want, "other values for timezone")
}

func TestSettingsThatOnlyTheStandbyHasDiffer(t *testing.T) {
	conf := cluster.FileConf.Key
	source := sourceConfig{Values: cluster.ConfigValues{conf("jit"): "off"}}
	base := cluster.ConfigValues{conf("jit"): "off", conf("app.own"): "1"}
	got := source.differences(base, base.With(cluster.ConfigEdits{conf("work_mem"): new("9MB"), conf("port"): new("1")}))
	if len(got) != 1 || !strings.HasSuffix(got[0], "other values for work_mem") {
		t.Errorf("the differences are %q", got)
	}
}

// TestOutrun: a source that has gone on elsewhere bars a promotion without loss, even once it is down.
func TestOutrun(t *testing.T) {
	end, stopped := at(1, 100), []answer{{err: pgremote.ErrDown}}
	moved := primary(end)
	moved.successor = "gone on in b"
	for _, a := range []answer{stranger, moved, primary(at(2, 60), cluster.History{{Timeline: 1, Switch: 50}}...)} {
		seen := outrun([]answer{a}, 7, end, "")
		if _, err := (promotion{source: stopped, system: 7, end: end, shutdown: true, outrun: seen}).check(); err == nil || !strings.Contains(err.Error(), "gone on") {
			t.Errorf("after %+v: %v", a, err)
		}
		if again := outrun([]answer{stranger, primary(at(1, 200))}, 7, end, seen); again != "" {
			t.Errorf("the source is back, and yet %s", again)
		}
	}
}
