// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/google/go-cmp/cmp"
)

// restartStatus reads what a transcript says about a node's configuration and its last start.
func (l *transcript) restartStatus(st *Status, a datadriven.CmdArg) {
	if st.Config == nil {
		st.Config = &ConfigStatus{}
	}
	switch a.Key {
	case "started":
		st.Started = uint64(l.num(a))
	case "down":
		st.Role, st.Streaming, st.Problems = RoleDown, false, Problems{{Code: ProblemPostgresExited, Severity: SeverityError}}
	case "pending":
		st.Config.Pending = a.Vals
	case "held":
		st.Config.Held = a.Vals
	case "invalid":
		st.Config.Invalid = "syntax error"
	case "version":
		st.Config.Version = uint64(l.num(a))
	case "limit":
		st.Config.Limits = map[string]int{"max_connections": int(l.num(a))}
	}
}

func change(t *testing.T, s *State, from uint64, edits ConfigEdits) (*State, bool) {
	t.Helper()
	n, events := Apply(s, 100, Command{ChangeConfig: &ChangeConfig{From: from, By: "a", How: "test", Edits: edits}})
	return n, events[0].Kind != "rejected"
}

func TestChangeConfig(t *testing.T) {
	auto, file := FileAuto.Key("work_mem"), FileConf.Key("work_mem")
	first, _ := change(t, baseState(), 0, ConfigEdits{file: new("8MB")})
	second, _ := change(t, first, 1, ConfigEdits{auto: new("37MB")})
	if got := *second.Config().Values.Setting("work_mem"); got != "37MB" || *first.Config().Values.Setting("work_mem") != "8MB" {
		t.Errorf("work_mem is %s, and was %v", got, first.Config().Values)
	}
	third, _ := change(t, second, 2, ConfigEdits{auto: nil})
	if d := cmp.Diff(first.Config().Values, third.Config().Values); d != "" || third.Config().Version != 3 {
		t.Errorf("version %d after a reset: %s", third.Config().Version, d)
	}
	if d := cmp.Diff(ConfigEdits{auto: nil}, second.Config().Values.EditsTo(third.Config().Values)); d != "" {
		t.Error(d)
	}
	if _, ok := change(t, third, 1, ConfigEdits{auto: new("37MB")}); ok {
		t.Error("a late copy of a proposal has undone a later change")
	}
	if _, ok := change(t, third, 3, ConfigEdits{auto: new(strings.Repeat("x", ConfigBytesMax))}); ok {
		t.Error("a configuration above the limit was accepted")
	}
	old := baseState()
	old.Level = LevelConfig - 1
	if _, ok := change(t, old, 0, nil); ok {
		t.Error("it has an effect before its level is in force")
	}
}

func TestConfigHistoryIsBounded(t *testing.T) {
	for size, most := range map[int]int{1: configVersionsMax, ConfigBytesMax - 100: 4} {
		s := baseState()
		for v := range uint64(50) {
			s, _ = change(t, s, v, ConfigEdits{FileHBA.Key(""): new(strconv.FormatUint(v, 10) + strings.Repeat("#", size))})
		}
		if len(s.ConfigVersions) != most || s.ConfigAt(1) == nil || s.ConfigAt(2) != nil || s.ConfigAt(49) == nil || s.Config().Version != 50 {
			t.Errorf("files of %d bytes: %d versions are kept, from %d", size, len(s.ConfigVersions), s.ConfigVersions[0].Version)
		}
	}
}

func TestConfigKeys(t *testing.T) {
	edits := ConfigEdits{FileAuto.Key("jit"): nil, FileConf.Key("jit"): nil, FileHBA.Key(""): nil, FileConf.Key("include 'c:/x'"): nil}
	if got := edits.Names(); !slices.Equal(got, []string{"include 'c:/x'", "jit", "pg_hba.conf"}) {
		t.Errorf("names %q", got)
	}
	if FileConf.Key("include 'c:/x'").File() != FileConf || FileHBA.Key("").File() != FileHBA {
		t.Error("a key does not know its file")
	}
}

func TestRulesThatAreTheSame(t *testing.T) {
	const plain = "host all \"a  #b\" all md5\nlocal all all trust\n"
	if got := ConfigRules("# head\r\n\thost  all\t\"a  #b\" \\\r\n all md5 # why\r\n\r\nlocal all all trust"); !slices.Equal(got, strings.Split(strings.TrimSpace(plain), "\n")) {
		t.Errorf("rules %q", got)
	}
	hba := FileHBA.Key("")
	for text, same := range map[string]bool{"# a comment\n" + plain + plain: true, "local all all trust\n" + plain: false, "": false} {
		if SameValue(hba, new(plain), &text) != same || (ShownFile(plain) == ShownFile(text)) != same {
			t.Errorf("%q is the same: want %t", text, same)
		}
	}
	if SameValue(hba, nil, new("")) || !SameValue(hba, nil, nil) || SameValue(FileAuto.Key("x"), new("a"), new("a # b")) {
		t.Error("values that differ are the same")
	}
	if got := ShownValue("secret", false); strings.Contains(got, "secret") || !strings.HasPrefix(got, HiddenValue) || ShownValue("8MB", true) != "8MB" {
		t.Errorf("a hidden value is shown as %q", got)
	}
}

func TestSchedule(t *testing.T) {
	const at = 1766511120000
	apply := func(s *State, c Schedule) (*State, string) {
		n, events := Apply(s, 100, Command{Schedule: &c})
		return n, events[0].Kind + ": " + events[0].Detail
	}
	s, event := apply(baseState(), Schedule{Next: &ScheduledSwitchover{ID: 7, At: at, From: 1}})
	if event != "schedule: a switchover to the best standby is scheduled for 2025-12-23 17:32:00 UTC" {
		t.Error(event)
	}
	for now, want := range map[int64]string{at - 1: "false ", at: "true ", at + ScheduleWindow.Milliseconds() + 1: "false it could not begin in time"} {
		if due, obsolete := s.ScheduledDue(now); strconv.FormatBool(due)+" "+obsolete != want {
			t.Errorf("%d ms after its time: due %t, %q", now-at, due, obsolete)
		}
	}
	moved := s.Clone()
	moved.Epochs[len(moved.Epochs)-1].Primary = 2
	if due, obsolete := moved.ScheduledDue(at); due || obsolete != "b is the primary now" {
		t.Errorf("the next primary would switch over again: %t, %q", due, obsolete)
	}
	if n, _ := apply(s, Schedule{Was: 6}); n.Scheduled == nil {
		t.Error("the cancellation of an earlier switchover has cancelled this one")
	}
	s, _ = apply(s, Schedule{Was: 7, Outcome: "why"})
	if due, _ := s.ScheduledDue(at); due || s.Scheduled != nil {
		t.Error("it was not cancelled")
	}
	if _, event := apply(s, Schedule{}); !strings.HasPrefix(event, "rejected") {
		t.Error(event)
	}
}
