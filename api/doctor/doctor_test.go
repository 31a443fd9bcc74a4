// SPDX-License-Identifier: Apache-2.0

package doctor

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

func TestJudge(t *testing.T) {
	for _, c := range []struct {
		got             status.Check
		state, wantText string
	}{
		{judgeDisk("/data", 30*gb, 100*gb), OK, "30 GB of 100 GB"},
		{judgeDisk("/data", 4*gb, 100*gb), Trouble, "4 GB of 100 GB are free at /data"},
		{judgeDisk("/data", 20*gb, 1000*gb), OK, "20 GB"},
		{judgeDisk("/data", 85*mb, 1440*mb), Trouble, "85 MB of 1.4 GB"}, // the primary refuses writes
		{judgeLoad(8, 2), OK, "per CPU"},
		{judgeLoad(9, 2), Trouble, "load average is 9"},
		{judgeShm(64 * mb), Trouble, "--shm-size"},
		{judgeShm(256 * mb), OK, "256 MB"},
		{judgeLimits(0, 0, 100), OK, "no process"},
		{judgeLimits(2, 0, 100), Trouble, "2 times"},
		{judgeLimits(0, 100, 100), Trouble, "raise pids_limit (docker run --pids-limit) to 150"},
		{judgeLimits(0, 150, 100), OK, "no process"},
	} {
		if c.got.State != c.state || !strings.Contains(c.got.Text, c.wantText) {
			t.Errorf("got %+v, want %s with %q", c.got, c.state, c.wantText)
		}
	}
}

// TestLimits: both cgroup versions are read, and a machine with neither is not reported as ok.
func TestLimits(t *testing.T) {
	write := func(files map[string]string) string {
		dir := t.TempDir()
		for name, text := range files {
			path := filepath.Join(dir, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		return dir
	}
	for _, c := range []struct {
		files map[string]string
		want  string
	}{
		{nil, Unknown},
		{map[string]string{"memory.events": "oom 1\noom_kill 1\noom_group_kill 0\n", "pids.max": "max\n"}, Trouble},
		{map[string]string{"memory.events": "oom_kill 0\n", "pids.max": "20\n"}, Trouble},
		{map[string]string{"memory/memory.oom_control": "under_oom 0\noom_kill 0\n", "pids/pids.max": "max\n"}, OK},
		{map[string]string{"memory/memory.oom_control": "under_oom 0\n"}, Unknown},
	} {
		if got := checkLimits(write(c.files), "100"); got.State != c.want {
			t.Errorf("%v: %+v, want %s", c.files, got, c.want)
		}
	}
}

// TestUnreadableIsUnknown: what cannot be read is unknown.
func TestUnreadableIsUnknown(t *testing.T) {
	f := Inspect(DataLocation{DataDir: filepath.Join(t.TempDir(), "not", "there")})
	if len(f.Checks) != 4 || f.Checks[0].State == Unknown || f.At == 0 || len(f.Settings) != 0 {
		t.Errorf("a directory that will be made: %+v", f)
	}
	if c := checkDisk("/proc/1/none\x00"); c.State != Unknown {
		t.Errorf("an impossible path: %+v", c)
	}
}

func threeNodes() (status.Doc, map[string]NodeFacts) {
	now := time.Now()
	d := status.Doc{Node: "pg2", Primary: "pg1", Phase: "promoted", Redundant: true}
	answers := map[string]NodeFacts{}
	for _, name := range []string{"pg1", "pg2", "pg3"} {
		m := status.Member{Name: name, Role: status.RoleStandby, State: status.StateStreaming}
		if name == "pg1" {
			m.Role, m.State = status.RolePrimary, status.StateServing
		}
		d.Members = append(d.Members, m)
		answers[name] = NodeFacts{Asked: now, Heard: now.Add(10 * time.Millisecond),
			At: now.Add(5 * time.Millisecond).UnixMilli(), Settings: map[string]string{"work_mem": "4MB"}, Checks: []status.Check{ok("disk", "50 GB of 100 GB are free")}}
	}
	return d, answers
}

func TestCluster(t *testing.T) {
	change := func(name string, f func(*NodeFacts)) func(*status.Doc, map[string]NodeFacts) {
		return func(_ *status.Doc, answers map[string]NodeFacts) {
			a := answers[name]
			f(&a)
			answers[name] = a
		}
	}
	for what, c := range map[string]struct {
		change func(*status.Doc, map[string]NodeFacts)
		want   []string // what is not ok
	}{
		"healthy": {func(*status.Doc, map[string]NodeFacts) {}, nil},
		"one machine": {func(d *status.Doc, _ map[string]NodeFacts) {
			d.Risks = []string{status.RiskOneMachine, status.RiskLocalBackups}
		}, []string{"note machine all nodes are on one machine, and the backups are on its disk: back up to a bucket"}},
		"no primary": {func(d *status.Doc, _ map[string]NodeFacts) { d.Primary, d.Lacking = "", "start pg1" }, []string{"TROUBLE cluster there is no primary: start pg1"}},
		"forming": {func(d *status.Doc, _ map[string]NodeFacts) {
			d.Primary, d.Forming = "", "waiting for pg3"
		}, []string{"TROUBLE cluster there is no primary: waiting for pg3"}},
		"commits wait":       {func(d *status.Doc, _ map[string]NodeFacts) { d.Waits = &status.Wait{Why: "no standby acknowledges"} }, []string{"TROUBLE cluster commits wait"}},
		"writes are refused": {func(d *status.Doc, _ map[string]NodeFacts) { d.Refuses = "new writes are refused" }, []string{"TROUBLE cluster READ ONLY: new writes are refused"}},
		"a recovered node": {func(d *status.Doc, answers map[string]NodeFacts) {
			d.OneCopy, d.Members = true, d.Members[:1]
			delete(answers, "pg2")
			delete(answers, "pg3")
		}, []string{"TROUBLE cluster ONE COPY: only one node has the data, which is lost if its disk fails. Start the lost nodes, and move aside any volume that they still have"}},
		"little room": {func(d *status.Doc, _ map[string]NodeFacts) { d.Members[0].DiskLeft = "89 MB of 1440 MB" }, []string{"TROUBLE nodes pg1: 89 MB of 1440 MB of disk space left: free some"}},
		"a lost node": {func(d *status.Doc, answers map[string]NodeFacts) {
			d.Redundant, d.Members[2].State, d.Members[2].WhyNot = false, status.StateUnreachable, "the network does not know the name pg3"
			answers["pg3"] = NodeFacts{Err: errors.New("there is no link to it")}
		}, []string{
			"TROUBLE cluster", "TROUBLE names pg2 cannot reach pg3: the network does not know the name pg3", "unknown nodes pg3: could not check: there is no link",
			"unknown versions", "unknown settings",
		}},
		"another image": {func(d *status.Doc, _ map[string]NodeFacts) {
			d.Members[1].Differs = []string{"extension citext is not in this image"}
		}, []string{"TROUBLE versions pg2: the image does not match the data: extension citext"}},
		"an image that was not compared": {func(d *status.Doc, _ map[string]NodeFacts) {
			d.Members[1].NotCompared = "could not compare this image with the data: no answer"
		}, []string{"unknown versions pg2: could not compare"}},
		"a node's own trouble": {func(d *status.Doc, _ map[string]NodeFacts) {
			d.Problems = cluster.Problems{{Code: "volume_ephemeral", Severity: cluster.SeverityError, Node: "pg1", Summary: "mount a volume"}}
		}, []string{"TROUBLE nodes pg1: mount a volume"}},
		"a clock ahead":  {change("pg3", func(a *NodeFacts) { a.At += 42_000 }), []string{"TROUBLE clocks compared with pg2, pg3 is 42s ahead"}},
		"a clock behind": {change("pg1", func(a *NodeFacts) { a.At -= 3000 }), []string{"TROUBLE clocks compared with pg2, pg1 is 3s behind"}},
		"a slow answer":  {change("pg1", func(a *NodeFacts) { a.Heard = a.Heard.Add(time.Minute); a.At += 50_000 }), nil},
		"a setting": {change("pg3", func(a *NodeFacts) { a.Settings = map[string]string{"work_mem": "64MB"} }), []string{
			"TROUBLE settings work_mem is set to 4MB on pg1, pg2, and set to 64MB on pg3: ",
		}},
		"a secret setting": {func(_ *status.Doc, answers map[string]NodeFacts) {
			for name, value := range map[string]string{"pg1": "a", "pg2": "a", "pg3": "b"} {
				answers[name].Settings["archive_command"] = redactValue("archive_command", value)
			}
		}, []string{"TROUBLE settings archive_command is set to one value on pg"}},
		"another superuser": {func(_ *status.Doc, answers map[string]NodeFacts) {
			answers["pg1"].Settings["POSTGRES_USER"], answers["pg2"].Settings["POSTGRES_USER"] = "bob", "postgres"
			answers["pg3"].Settings["POSTGRES_USER"] = "postgres"
		}, []string{"TROUBLE settings POSTGRES_USER is set to bob on pg1, and set to postgres on pg2, pg3: "}},
		"a full disk": {change("pg3", func(a *NodeFacts) { a.Checks = []status.Check{trouble("disk", "full")} }), []string{"TROUBLE disk pg3: full"}},
	} {
		d, answers := threeNodes()
		c.change(&d, answers)
		d.SetProblems(d.Problems)
		var got []string
		for _, check := range Cluster(d, answers) {
			if check.State != OK {
				got = append(got, check.State+" "+check.Name+" "+check.Text)
			}
		}
		if !slices.EqualFunc(got, c.want, strings.HasPrefix) {
			t.Errorf("%s: got\n%s\nwant\n%s", what, strings.Join(got, "\n"), strings.Join(c.want, "\n"))
		}
	}
}

// TestSettings: files and arguments are read, and what may be secret is neither kept nor shown.
func TestSettings(t *testing.T) {
	dir := t.TempDir()
	text := "work_mem = 8MB\nlisten_addresses = '*'\narchive_command = 'push --key s3cret'\napp.pin = 1234\nssl = on\n"
	if err := os.WriteFile(filepath.Join(dir, "postgresql.conf"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "postgresql.auto.conf"), []byte("work_mem = 32MB\n"), 0o600); err != nil { // the arguments win
		t.Fatal(err)
	}
	all := Settings(DataLocation{DataDir: dir, Args: []string{"pgquorum", "run", "postgres", "-c", "work_mem=16MB"}})
	lines := strings.Join(Lines(all), "\n")
	want := "app.pin = (set; the value is not shown)\narchive_command = (set; the value is not shown)\nlisten_addresses = *\nssl = on\nwork_mem = 16MB"
	if lines != want {
		t.Errorf("got\n%s", lines)
	}
	for name, value := range all {
		if strings.Contains(value, "s3cret") || value == "1234" {
			t.Errorf("%s is kept as %s", name, value)
		}
	}
}

// TestFilesOfNodes: a rule that only one node has is gone after a failover, and a comment is not. Replaced data is
// reported.
func TestFilesOfNodes(t *testing.T) {
	inspect := func(hba string) status.Facts {
		dir := filepath.Join(t.TempDir(), "data")
		if err := errors.Join(os.Mkdir(dir, 0o700), os.Mkdir(dir+".old-1", 0o700), os.WriteFile(filepath.Join(dir, hbaFile), []byte(hba), 0o600)); err != nil {
			t.Fatal(err)
		}
		return Inspect(DataLocation{DataDir: dir})
	}
	const all = "host all all 10.0.0.0/8 scram-sha-256\n"
	for hba, want := range map[string]string{"# ours\n" + all: OK, "host all app all reject\n" + all: Trouble} {
		if c := compareSettings(map[string]map[string]string{"pg1": inspect(all).Settings, "pg2": inspect(hba).Settings}); c.State != want {
			t.Errorf("%q: %+v", hba, c)
		}
	}
	if c := inspect(all).Checks[0]; !strings.HasSuffix(c.Text, "data.old-1") {
		t.Errorf("%+v", c)
	}
}

// TestNoSpaceForAClone: doctor warns in advance that a second copy of the data would not fit.
func TestNoSpaceForAClone(t *testing.T) {
	dir := t.TempDir()
	table := filepath.Join(dir, "base", "5", "16384")
	free, _, err := diskSpace(dir)
	if err = errors.Join(err, os.MkdirAll(filepath.Dir(table), 0o700), os.WriteFile(table, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, size := range []uint64{0, 2 * free} { // the file has nothing but a hole
		if err := os.Truncate(table, int64(size)); err != nil {
			t.Fatal(err)
		}
		if c := checkDisk(dir); strings.Contains(c.Text, "make-room") != (size > 0) {
			t.Errorf("with %d bytes: %s", size, c.Text)
		}
	}
}
