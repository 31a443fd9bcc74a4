// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestEveryLevelIsRead checks that a node reads what an older program has written, and writes it in the same way,
// because nodes of both versions run side by side. So a new field must be left out while it is not set.
func TestEveryLevelIsRead(t *testing.T) {
	for v := 1; v <= Level; v++ {
		dir := filepath.Join("testdata", "encoding", fmt.Sprintf("v%d", v))
		files, err := os.ReadDir(dir)
		if err != nil {
			t.Logf("level %d changed nothing that is written", v)
		}
		for _, f := range files {
			b, err := os.ReadFile(filepath.Join(dir, f.Name()))
			if err != nil {
				t.Fatal(err)
			}
			again, err := readBack(strings.TrimSuffix(f.Name(), ".json"), b)
			var was, is any
			if err := errors.Join(err, json.Unmarshal(b, &was), json.Unmarshal(again, &is)); err != nil {
				t.Fatal(err)
			}
			if d := cmp.Diff(was, is); d != "" {
				t.Errorf("%s of level %d is encoded differently now:\n%s", f.Name(), v, d)
			}
		}
	}
	for _, invalid := range []string{`{"format":0}`, `{}`, `[]`, ``} {
		if s, err := DecodeState([]byte(invalid)); err == nil {
			t.Errorf("an invalid state was decoded: %s as %+v", invalid, s)
		}
	}
}

func readBack(name string, b []byte) ([]byte, error) {
	switch name {
	case "state":
		s, err := DecodeState(b)
		if err != nil {
			return nil, err
		}
		return s.Encode(), nil
	case "member_change":
		c, err := DecodeMemberChange(b)
		return c.Encode(), err
	}
	c, err := DecodeCommand(b)
	return c.Encode(), err
}

// TestSamplesAreComplete checks that the golden files have every command with every field. Otherwise the name of a
// field could change unnoticed.
func TestSamplesAreComplete(t *testing.T) {
	seen := map[string]bool{}
	for name, s := range samples() {
		v := reflect.ValueOf(s)
		if c, ok := s.(Command); ok {
			for i := range v.NumField() {
				if f := v.Field(i); f.Kind() == reflect.Pointer && !f.IsNil() {
					tag, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("json"), ",")
					if tag != name {
						t.Errorf("sample %s holds %s", name, tag)
					}
					seen[tag] = true
				}
			}
			if back, err := DecodeCommand(c.Encode()); err != nil || !bytes.Equal(back.Encode(), c.Encode()) {
				t.Errorf("%s: %v", name, err)
			}
		}
		for _, path := range zeroFields(v, name) {
			if !strings.HasPrefix(path, name+".") || v.Type() != reflect.TypeFor[Command]() || strings.Count(path, ".") > 1 {
				t.Errorf("%s is not set in the sample", path)
			}
		}
	}
	for i, typ := 0, reflect.TypeFor[Command](); i < typ.NumField(); i++ {
		if tag, _, _ := strings.Cut(typ.Field(i).Tag.Get("json"), ","); tag != "at" && !seen[tag] {
			t.Errorf("no sample of %s", tag)
		}
	}
}

func zeroFields(v reflect.Value, at string) []string {
	if v.IsZero() {
		return []string{at}
	}
	var out []string
	switch v.Kind() {
	case reflect.Pointer:
		return zeroFields(v.Elem(), at)
	case reflect.Struct:
		for i := range v.NumField() {
			out = append(out, zeroFields(v.Field(i), at+"."+v.Type().Field(i).Name)...)
		}
	case reflect.Slice:
		if v.Len() == 0 {
			return []string{at}
		}
		return zeroFields(v.Index(0), at)
	default:
	}
	return out
}

// samples has each command, and a change of members, with every field set. They show the format of the log.
func samples() map[string]interface{ Encode() []byte } {
	d := Durability{Set: incs([]string{"a", "b", "c"}), K: 1, Mode: ModeQuorum}
	report := Report{
		Inc: 2, Boot: boot(2), Election: 50, Promise: 3, Known: true, Position: Position{2, 0x3000}, HighestTL: 2, GrantAgeMS: 500,
		GrantLeaseMS: 2000, Killed: true, Evidence: &Evidence{Inc: 1, Boot: boot(1), HeldTwice: true}, Eligible: true, WhyNot: "why", Priority: 100, Backlog: 8, Running: true, PrimaryEnd: Position{2, 0x4000},
		Upgraded: &Upgraded{System: 9, Major: 18, End: Position{5, 0x5000}, RestoredTo: "0/1000"}, NotUpgraded: "why", Back: true,
	}
	return map[string]interface{ Encode() []byte }{
		"initialized":    Command{Initialized: &Initialized{From: 1, System: 7, Timeline: 3, Base: History{{1, 0x1000}}}},
		"register":       Command{Register: &Register{Inc: 1, Boot: Boot{2, 99}, Boots: []Boot{{1, 98}, {2, 99}}, Program: program(2)}},
		"begin_election": Command{BeginElection: &BeginElection{Epoch: 3, Cause: CauseSwitchover, Rule: "F320", Detail: "why", Target: 2, Silent: 90}, At: 1766511120000},
		"elect": Command{Elect: &Elect{Epoch: 3, Election: 50, Candidate: 2, Reports: []Report{report}, Wait: WaitLease, Rule: "F250", Reason: "why", Forced: true,
			Upgrade: &UpgradedData{Upgraded: *report.Upgraded, Keeper: 3}, Back: true}},
		"finish_upgrade": Command{FinishUpgrade: &FinishUpgrade{System: 9}},
		"claim_archive":  Command{ClaimArchive: &ClaimArchive{Epoch: 3, Target: "9f2c", Token: "B", Stored: "A"}},
		"move_archive":   Command{MoveArchive: &MoveArchive{Epoch: 3, From: "00c0ffee", To: "0badcafe"}},
		"change_config":  Command{ChangeConfig: &ChangeConfig{From: 1, ID: 7, By: "a", How: "ALTER SYSTEM", Edits: ConfigEdits{FileAuto.Key("work_mem"): new("37MB"), FileAuto.Key("jit"): nil}}},
		"restart":        Command{Restart: &RestartStep{After: 40, Begin: true, Node: 2, Failure: "why", Rule: "M410"}},
		"schedule":       Command{Schedule: &Schedule{Was: 6, Next: &ScheduledSwitchover{ID: 7, At: 1766511120000, From: 1, Target: "b", MayLoseSlots: true}, Outcome: "why"}},
		"rotate_keys":    Command{RotateKeys: &RotateKeys{After: 2, Next: "5eed"}},
		"promoted":       Command{Promoted: &Promoted{Epoch: 3, From: 2, Timeline: 3, Switch: 0x3000, NextXID: 700}},
		"admitted":       Command{Admitted: &Admitted{Epoch: 3, From: 2, Timings: []NamedDuration{{"gate", 3}}}, At: 1766511120000},
		"demote":         Command{Demote: &Demote{Epoch: 3, MayLose: true}, At: 1766511120000},
		"resumed":        Command{Resumed: &Resumed{After: 40, Epoch: 3, Cause: NodeRestarted, ForMS: 20000, AgoMS: 300}, At: 1766511120000},
		"change_d":       Command{ChangeD: &ChangeD{Epoch: 3, D: d, Rule: "M320"}},
		"merge_d":        Command{MergeD: &MergeD{Epoch: 3, Rule: "M125"}},
		"revert_d":       Command{RevertD: &RevertD{Epoch: 3, Rule: "M120"}},
		"settle_d":       Command{SettleD: &SettleD{Epoch: 3, From: 2, X: d, Barrier: 0x4000}},
		"confirm_voters": Command{ConfirmVoters: &ConfirmVoters{Epoch: 3, From: 2, Config: 60}},
		"set_lease":      Command{SetLease: &SetLease{LeaseMS: 3000, Was: 2000, Rule: "M125"}},
		"pause":          Command{Pause: &Pause{Paused: true}},
		"order_name":     Command{OrderName: &NameRequest{Name: "d", Out: true}},
		"store":          Command{Store: &StoreCommand{ID: 7, Key: "lock", Value: "a", Delete: true, If: new(uint64(5)), TTLMS: 9000}},
		"member_change": MemberChange{
			Kind: AddVoter, Epoch: 3, Rule: "M310", Vacates: true,
			Member: Member{Inc: 4, Name: "d", Witness: true, Voter: true, Learner: true, Priority: 5, Boot: boot(4), Past: []Boot{{1, 3}}, Quarantined: true, GivenUp: 3, Program: program(2)},
		},
	}
}

func rewriting() bool {
	f := flag.Lookup("rewrite")
	return f != nil && f.Value.String() == "true"
}

// golden compares output with a file. With -rewrite it writes the file.
func golden(t *testing.T, path string, got []byte) {
	t.Helper()
	if rewriting() {
		if err := os.WriteFile(path, got, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%s is stale (run the test with -rewrite if the change is intended):\n%s", path, got)
	}
}

// encodedAt is the newest golden file of an entry or a state. The folder of a level has only the files that it changed.
func encodedAt(name string) string {
	for v := Level; v > 1; v-- {
		path := filepath.Join("testdata", "encoding", fmt.Sprintf("v%d", v), name+".json")
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	return filepath.Join("testdata", "encoding", "v1", name+".json")
}

// TestEncoding checks that the format of logs and snapshots stays the same. They outlive a version, so a change breaks
// running clusters. It needs a new Level with files of its own: copy the old file into the folder of the new level,
// then use -rewrite. The files of a level that was on the main branch never change.
func TestEncoding(t *testing.T) {
	for name, c := range samples() {
		var b bytes.Buffer
		if err := json.Indent(&b, c.Encode(), "", "  "); err != nil {
			t.Fatal(err)
		}
		b.WriteByte('\n')
		golden(t, encodedAt(name), b.Bytes())
		var back interface{ Encode() []byte }
		var err error
		if name == "member_change" {
			back, err = DecodeMemberChange(b.Bytes())
		} else {
			back, err = DecodeCommand(b.Bytes())
		}
		if err != nil || !bytes.Equal(back.Encode(), c.Encode()) {
			t.Errorf("%s: %v, decoded as %s", name, err, back.Encode())
		}
	}
	s := baseState()
	s.Level = 2
	for i := range s.Members {
		s.Members[i].Program = program(2)
	}
	s.Pending = &Durability{Set: incs([]string{"a", "b"}), K: 1, Mode: ModeQuorum}
	s.Names = []NameRequest{{Name: "c", Out: true}, {Name: "d"}}
	s.Election.Down = 1766511110000
	s.ConfigVersions = []ConfigVersion{{Version: 1, ID: 7, At: 1766511120000, By: "a", How: "why", Values: ConfigValues{FileAuto.Key("work_mem"): "37MB", FileHBA.Key(""): "host all all all md5\n"}}}
	s.Restart = &RollingRestart{Index: 40, Step: 42, Only: 2, Turns: []RestartTurn{{Node: 2, Index: 41}}, Ended: true, Failure: "why"}
	s.Scheduled = &ScheduledSwitchover{ID: 7, At: 1766511120000, From: 1, Target: "b", MayLoseSlots: true}
	s.Keys = &KeyRotation{Generation: 2, Next: "5eed", Former: []KeySeed{{Generation: 1, Seed: "01d"}}}
	s.Interruptions = []Interruption{{Index: 40, Epoch: 2, Cause: NodeRestarted, Down: 1766511130000, Served: 1766511150000}}
	s.Demoted = &Demotion{Cluster: s.ClusterID, System: s.System, Primary: s.Primary(), MayLose: true}
	s.Replaced = []SystemID{6}
	s.Claims, s.ArchiveFolder = []Claim{{Target: "9f2c", Token: "A"}}, "00c0ffee"
	s.WayBack = &UpgradeRollback{Keeper: 3, System: 6, End: Position{1, 0x900}, Lineage: History{{1, 0x800}}, Major: 18, Next: 7, At: 1766511120000, RestoredTo: "0/1000", Folder: "0ddba11"}
	e := &s.Epochs[len(s.Epochs)-1]
	e.Root = true
	e.Cause, e.Down, e.Served = CauseEvidence, 1766511110000, 1766511120000
	s.History = []DecisionRecord{{Index: 9, Epoch: 2, What: "elect", Rule: "F250", Detail: "why", Timings: []NamedDuration{{"gate", 3}}, At: 1766511120000, Reports: []string{"b had 2:0/3000"}}}
	var b bytes.Buffer
	if err := json.Indent(&b, s.Encode(), "", "  "); err != nil {
		t.Fatal(err)
	}
	golden(t, encodedAt("state"), append(b.Bytes(), '\n'))
}
