// SPDX-License-Identifier: Apache-2.0

package scenario

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
)

const scenarios = "../scenarios"

// good is a scenario with a bit of everything.
const good = `# a comment
about a bit of everything
found by reading
only sim: it has faults of a plan
nodes 5
witness 1
noise
set PGQUORUM_LEASE=3s
set pg2 PGQUORUM_PRIORITY=0
catches one
catches another one

wait redundant # another comment
let old = primary
fault "kill and restart at once" primary/pg2 seed 7
pass 1.5s
cut old raft from standby1
switchover
switchover to pg6
expect epoch +1 or more
`

func TestParse(t *testing.T) {
	s, err := Parse("good.txt", good)
	if err != nil {
		t.Fatal(err)
	}
	if s.Nodes != 5 || s.Witness != 1 || !s.Noise || s.Only != Sim || s.Why != "it has faults of a plan" || len(s.Catches) != 2 || s.Catches[1] != "another one" {
		t.Errorf("head: %+v", s)
	}
	if s.Settings[1] != (Setting{"pg2", "PGQUORUM_PRIORITY", "0"}) {
		t.Errorf("settings: %+v", s.Settings)
	}
	if s.NotIn(Sim) != "" || s.NotIn(Containers) != "only sim: it has faults of a plan" {
		t.Errorf("not in: %q, %q", s.NotIn(Sim), s.NotIn(Containers))
	}
	var got []Step
	for _, st := range s.Steps {
		st.kind = nil
		got = append(got, st)
	}
	want := []Step{
		{Line: 13, Text: "wait redundant"},
		{Line: 14, Text: "let old = primary", Name: "old", Node: Ref{Name: "primary"}},
		{Line: 15, Text: `fault "kill and restart at once" primary/pg2 seed 7`, Name: "kill and restart at once", Node: Ref{Name: "primary", Else: "pg2"}, Number: 7},
		{Line: 16, Text: "pass 1.5s", Duration: 1500 * time.Millisecond},
		{Line: 17, Text: "cut old raft from standby1", Node: Ref{Name: "old"}, Word: "raft", Other: Ref{Name: "standby1"}, Optional: true},
		{Line: 18, Text: "switchover"},
		{Line: 19, Text: "switchover to pg6", Node: Ref{Name: "pg6"}, Optional: true},
		{Line: 20, Text: "expect epoch +1 or more", Number: 1, Optional: true},
	}
	for i := range want {
		if i >= len(got) || got[i] != want[i] {
			t.Errorf("step %d: %+v, want %+v", i, got[i], want[i])
		}
	}
}

// TestMistakes: every error gives the file, the line, the offending text and the remedy.
func TestMistakes(t *testing.T) {
	const head, tail = "about x\n", "wait redundant\nexpect no loss\n"
	for _, tt := range []struct{ name, text, want string }{
		{"no node", head + "kill pg9 container\n" + tail,
			`x.txt:2: kill pg9 container: "pg9" is not a node: use one of pg1, pg2, pg3, primary, elected, leader, standby1, all, or define a name with let; usage: kill NODES container|postgres`},
		{"another choice", head + "kill primary docker\n" + tail,
			`x.txt:2: kill primary docker: "docker" is not container or postgres; usage: kill NODES container|postgres`},
		{"no such step", head + "shoot primary\n" + tail,
			`x.txt:2: shoot primary: "shoot" is not a step: begin with one of let, write, kill, bounce, stop, start, reboot, freeze, thaw, cut, heal, wipe, save, restore, damage, drop, grow, block, promote, switchover, fault, at, pass, wait, expect, outage, reset, impair, run, begin, recreate, overwrite, finish, move, replace, bring, go, interrupt, serve, mishap, undo, follow, add, trade, lose`},
		{"fits none", head + "wait patiently\n" + tail,
			`x.txt:2: wait patiently: "patiently" matches no step; usage: wait redundant; wait primary [is|not NODE]; wait leader not primary; wait ahead NODE [by NUMBER]; wait rule RULE [on NODE]; wait rewinding NODE; wait struck; wait refused NODE; wait command [failing with TEXT]; wait mode async|quorum; wait second site; wait claims`},
		{"too early", head + tail + "expect\n",
			`x.txt:4: expect: incomplete step; usage: expect primary is|not NODE; expect epoch +NUMBER [or more]; expect no loss; expect no second primary; expect no write for DURATION; expect rule RULE [on NODE]; expect no rule RULE [on NODE]; expect claim redundant without NODE; expect claim restorable|encrypted|configuration`},
		{"too much", head + "heal everything\n" + tail, `x.txt:2: heal everything: "everything" is an extra argument; usage: heal`},
		{"number", head + "write many\n" + tail, `x.txt:2: write many: "many" is not a number; usage: write NUMBER`},
		{"sign", head + tail + "expect epoch 1\n", `x.txt:4: expect epoch 1: "1" is not a +number; usage: expect epoch +NUMBER [or more]`},
		{"time", head + tail + "expect no write for long\n", `x.txt:4: expect no write for long: "long" is not a duration such as 300ms or 5s; usage: expect no write for DURATION`},
		{"rule", head + tail + "expect rule failover\n", `x.txt:4: expect rule failover: "failover" is not a rule number (see docs/internals/rules.md); usage: expect rule RULE [on NODE]`},
		{"name taken", head + "let primary = pg1\n" + tail, `x.txt:2: let primary = pg1: "primary" is taken or invalid: choose a new name of lower-case letters and digits; usage: let NAME = NODE`},
		{"other world", head + "pass 5s\n" + tail,
			`x.txt:2: pass 5s: available only in sim (containers run in real time, so wait for a condition): add only sim: REASON to the header, or use another step`},
		{"nothing to count from", head + "expect epoch +1\n" + tail, `x.txt:2: expect epoch +1: no initial epoch: add wait redundant before this step`},
		{"nothing done", head + "outage below 1s\n" + tail, `x.txt:2: outage below 1s: no action to measure from: move this step after a fault`},
		{"no title", tail, `x.txt:2: the file: missing description: begin with about TEXT`},
		{"cannot fail", head + "wait redundant\n", `x.txt:2: the file: no expectation, so it cannot fail: add a step that begins with expect`},
		{"head below", head + tail + "nodes 5\n", `x.txt:4: nodes 5: header line after the first step: move it above line 2`},
		{"twice", head + head + tail, `x.txt:2: about x: duplicate header line: remove one`},
		{"no reason", head + "only sim\n" + tail, `x.txt:2: only sim: "sim" lacks a world or a reason: write only sim: REASON, or only containers: REASON`},
		{"many nodes", head + "nodes 5\n" + tail, `x.txt:4: the file: containers support only three data nodes, no witness and no noise: add only sim: REASON`},
		{"nodes", head + "nodes none\n" + tail, `x.txt:2: nodes none: "none" is not a number from 1 to 9`},
		{"setting", head + "set LEASE=3\n" + tail, `x.txt:2: set LEASE=3: "LEASE=3" is not a setting: write [NODE] PGQUORUM_NAME=value (docs/reference/configuration.md)`},
		{"setting of one world", head + "set PGQUORUM_STOP_MODE=smart\n" + tail,
			`x.txt:4: set PGQUORUM_STOP_MODE: the simulation does not support this setting: add only containers: REASON, or use one of PGQUORUM_DURABILITY, PGQUORUM_LEASE, PGQUORUM_MAX_LAG, PGQUORUM_PRIORITY`},
		{"setting of nobody", head + "set pg4 PGQUORUM_PRIORITY=0\n" + tail, `x.txt:4: set pg4: unknown node: the nodes are pg1, pg2, pg3`},
		{"quick", head + "only sim: x\nquick\n" + tail, `x.txt:5: quick: it selects the scenario for containers, which conflicts with only sim: remove one`},
		{"nothing strikes", head + "at elected write 5\n" + tail, `x.txt:2: at elected write 5: "write 5" is not an action that at can trigger; usage: at electing|elected|promoted|stopping|rewinding|cloning|changing STEP`},
		{"no such window", head + "at night kill pg1 container\n" + tail, `x.txt:2: at night kill pg1 container: "night" is not electing or elected or promoted or stopping or rewinding or cloning or changing; usage: at electing|elected|promoted|stopping|rewinding|cloning|changing STEP`},
		{"not waited for", head + tail + "at elected bounce pg1\n", `x.txt:4: the file: no step waits for the last at to trigger: add wait struck after it`},
		{"expected too early", head + "at elected bounce pg1\n" + tail + "wait struck\n", `x.txt:4: expect no loss: failures between at and wait struck are ignored: move this step after wait struck`},
		{"quote", head + "fault \"kill pg1\n" + tail, `x.txt:2: fault "kill pg1: unterminated quote: close or remove it`},
		{"two mistakes", head + "heal x\nheal y\n" + tail, "x.txt:2: heal x: \"x\" is an extra argument; usage: heal\nx.txt:3: heal y: \"y\" is an extra argument; usage: heal"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := Parse("x.txt", tt.text)
			if err == nil || err.Error() != tt.want {
				t.Errorf("got\n%v\nwant\n%s", err, tt.want)
			}
		})
	}
}

// TestMoments: each window of `at` is recognised from a node's status in it, and not from a healthy one.
func TestMoments(t *testing.T) {
	well := status.Doc{Phase: "promoted", Members: []status.Member{{State: status.StateServing}, {State: status.StateStreaming, Task: "following"}}}
	in := map[string]status.Doc{
		"electing": {Phase: "electing"}, "elected": {Phase: "promoting"}, "promoted": {Phase: "promoted", Members: []status.Member{{State: status.StateAdmitting}}},
		"stopping": {Members: []status.Member{{Task: "handover: stopping Postgres"}}}, "rewinding": {Members: []status.Member{{State: status.StateRewinding}}},
		"cloning": {Members: []status.Member{{State: status.StateCloning}}}, "changing": {Durability: status.Durability{Pending: &status.Durability{}}},
	}
	for m := range windows {
		d, ok := in[m]
		if _, err := Parse("x.txt", "about x\nat "+m+" bounce pg1\nwait struck\nexpect no loss\n"); err != nil || !ok || !InWindow(m, &d) || InWindow(m, &well) {
			t.Errorf("%s: not told from others (%v)", m, err)
		}
	}
}

// TestRandom: whatever the seed, the text is a scenario, for both worlds.
func TestRandom(t *testing.T) {
	for seed := range uint64(2000) {
		if s, err := Parse("random.txt", Random(seed, 8, seed%2 == 0)); err != nil || s.Only != "" {
			t.Fatalf("seed %d: %v\n%s", seed, err, Random(seed, 8, seed%2 == 0))
		}
	}
}

// TestFiles: what is in the tree can be read; of the controls each says how it fails.
func TestFiles(t *testing.T) {
	list, err := Load(scenarios)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range list {
		if s.Fails != "" {
			t.Errorf("%s: fails is for the controls", s.File)
		}
	}
	controls, err := Load(filepath.Join(scenarios, "controls"))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range controls {
		if s.Fails == "" {
			t.Errorf("%s: a control needs a fails line", s.File)
		}
	}
	if _, err := Load(t.TempDir()); err == nil {
		t.Error("an empty directory was accepted")
	}
}

// TestDocs: README.md has the form and the meaning of every step, and the name of every scenario.
func TestDocs(t *testing.T) {
	doc, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, w := range vocabulary {
		where := ""
		if w.only != "" {
			where = " (only " + w.only + ": " + w.why + ")"
		}
		row := "| `" + strings.ReplaceAll(w.pattern, "|", `\|`) + "` | " + w.means + where + " |\n"
		if !strings.Contains(string(doc), row) {
			t.Errorf("README.md lacks the row\n%s", row)
		}
	}
	list, err := Load(scenarios)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range list {
		if name := strings.TrimSuffix(s.File, ".txt"); !strings.Contains(string(doc), "`"+name+"`") {
			t.Errorf("README.md does not name `%s`", name)
		}
	}
}

// FuzzParse: whatever a file holds, it is a scenario or a mistake with its line; a scenario's steps are read again from
// their text.
func FuzzParse(f *testing.F) {
	f.Add(good)
	list, err := filepath.Glob(filepath.Join(scenarios, "*.txt"))
	if err != nil {
		f.Fatal(err)
	}
	for _, name := range list {
		text, err := os.ReadFile(name)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(string(text))
	}
	f.Fuzz(func(t *testing.T, text string) {
		s, err := Parse("x.txt", text)
		if err != nil {
			for line := range strings.SplitSeq(err.Error(), "\n") {
				if !strings.HasPrefix(line, "x.txt:") && !strings.ContainsAny(text, "\r\v\f\u0085\u2028\u2029") {
					t.Fatalf("a mistake without its line: %q", line)
				}
			}
			return
		}
		if s.About == "" || len(s.Steps) == 0 || s.Nodes < 1 || s.Nodes > 9 {
			t.Fatalf("%+v", s)
		}
		for _, st := range s.Steps {
			again, err := split(st.Text)
			if st.kind == nil || st.Line < 1 || st.Line > strings.Count(text, "\n")+1 || err != nil || join(again) != st.Text {
				t.Fatalf("%+v, %v", st, err)
			}
		}
	})
}
