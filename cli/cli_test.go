// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

var rewrite = flag.Bool("rewrite", false, "write the golden files")

// call makes a Call whose two outputs are one.
func call(env map[string]string, args ...string) (Call, *bytes.Buffer) {
	var out bytes.Buffer
	return Call{Args: args, Getenv: func(k string) string { return env[k] }, Stdout: &out, Stderr: &out}, &out
}

// node is a socket with a handler behind it; it returns the environment that leads there.
func node(t *testing.T, h http.HandlerFunc) map[string]string {
	t.Helper()
	if _, err := os.Stat(runtimeDir); err == nil {
		t.Fatalf("%s exists on this machine: the test would ask a real node", runtimeDir)
	}
	dir, err := os.MkdirTemp("", "pgq") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Mkdir(filepath.Join(dir, "run"), 0o700); err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("unix", filepath.Join(dir, "run", status.SocketName))
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: h}
	go s.Serve(ln)
	t.Cleanup(func() { s.Close() })
	return map[string]string{"PGQUORUM_STATE_DIR": dir}
}

func answer(code int, doc any) http.HandlerFunc {
	if d, ok := doc.(status.Doc); ok {
		doc = withProblems(d)
	}
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(code)
		_ = json.NewEncoder(w).Encode(doc)
	}
}

func members(ms ...status.Member) []status.Member { return ms }

// oneCopy is a cluster of two and a witness after the loss of a node with data.
func oneCopy(d status.Doc) status.Doc {
	d.Redundant, d.OneCopy, d.Durability = false, true, status.Durability{Mode: "quorum", Set: []string{"pg1"}}
	d.Members = members(d.Members[0], status.Member{
		Name: "pg2", Role: status.RoleStandby, State: status.StateUnreachable, WhyNot: "no link for 41s: connection refused",
	}, status.Member{Name: "pg3", Role: status.RoleWitness, State: status.StateVoting, Epoch: 3, Linked: true, Version: "0.2.0"})
	return d
}

// docs are the situations of the golden tables.
func docs() map[string]status.Doc {
	u := status.Durability{Mode: "quorum", Set: []string{"pg1", "pg2", "pg3"}, K: 1}
	primary := status.Member{Name: "pg1", Role: status.RolePrimary, State: status.StateServing, Timeline: 3, LSN: "0/5000148", LeaseMS: 1840, Epoch: 3, Linked: true, Version: "0.2.0"}
	standby := func(name string) status.Member {
		return status.Member{
			Name: name, Role: status.RoleStandby, State: status.StateStreaming, Timeline: 3, LSN: "0/5000148",
			LagBytes: new(uint64(0)), Streaming: true, Sync: true, Epoch: 3, Linked: true, Version: "0.2.0",
		}
	}
	healthy := status.Doc{
		Cluster: "7c1f9a2b4d5e6f70", Node: "pg2", Version: "0.2.0", Primary: "pg1", Epoch: 3, Phase: "promoted", Timeline: 3, Leader: "pg2",
		Redundant: true, Durability: u, Members: members(primary, standby("pg2"), standby("pg3")), Decision: "following", Rule: "R699",
		Name: "shop", Backups: &status.Backups{Since: "2027-01-02T14:28:28.000Z", BehindS: 4},
	}

	degraded := healthy
	pending := status.Durability{Mode: "quorum", Set: []string{"pg1", "pg2"}, K: 1}
	degraded.Redundant, degraded.Paused, degraded.Durability.Pending = false, true, &pending
	behind := standby("pg2")
	behind.State, behind.Streaming, behind.Sync, behind.LagBytes = status.StateCatchingUp, false, false, new(uint64(123456789))
	behind.WhyNot = "following the primary"
	degraded.Members = members(primary, behind, status.Member{
		Name: "pg3", Role: status.RoleStandby, State: status.StateDown, Epoch: 2, Linked: true,
		WhyNot:  "no data",
		Trouble: "PGDATA belongs to another Postgres cluster (system identifier differs); it is left as it is: move this volume aside, or take it to its own cluster",
	})

	updating := healthy
	last := standby("pg3")
	last.Version = "0.1.0"
	// As in a rolling update of the image: one has an extension that another lacks, and two have a newer libc.
	collation := "the collation of databases has version 2.41 in this image, and the data were sorted by 2.36 (database shop): use the same image on every node, then REINDEX and ALTER DATABASE shop REFRESH COLLATION VERSION"
	last.Differs = []string{"extension citext is not in this image (database shop): use the same image on every node", collation}
	first := standby("pg2")
	first.Differs = []string{collation}
	updating.Members, updating.Update = members(primary, first, last), "not finished: pg3 runs 0.1.0"

	electing := healthy
	electing.Primary, electing.Phase, electing.Redundant = "", "electing", false
	electing.Backups, electing.LastBackups = nil, healthy.Backups
	fenced := standby("pg2")
	fenced.State, fenced.Streaming, fenced.Sync, fenced.LagBytes = status.StateFenced, false, false, nil
	gone := status.Member{Name: "pg1", Role: status.RoleStandby, State: status.StateUnreachable, WhyNot: "no link for 1.2s"}
	lost := gone
	lost.Name, lost.WALKept = "pg3", &status.Kept{Bytes: 3 << 30, Most: 20 << 30}
	gone.WALKept = &status.Kept{Bytes: 21 << 30, Most: 20 << 30, Gone: true}
	electing.Members = members(gone, fenced, lost)
	electing.Decision, electing.Rule = "waiting for reports from a majority of voters", "F210"

	paused := electing
	paused.Phase, paused.Paused, paused.WayOut = "promoted", true, "what `pgquorum status` says to do"

	alone := electing
	alone.Phase, alone.Leader, alone.Lacking = "promoted", "", "2 of 3 nodes are needed; start pg1 or pg3, or fix the network. The data of pg2 is here. Are the others permanently lost? If you have backups, check them first (pgquorum backups): a restore may bring back more. Otherwise: pgquorum recover"

	forming := status.Doc{Node: "pg1", Version: "0.2.0", Phase: "forming", Forming: "waiting for pg2, pg3", Members: members(
		status.Member{Name: "pg1", Role: status.RoleUnknown, State: status.StateWaiting, Linked: true, Version: "0.2.0"},
		status.Member{Name: "pg2", Role: status.RoleUnknown, State: status.StateUnreachable, WhyNot: "never heard of"})}

	widest := healthy
	long := strings.Repeat("database-", 7)
	p := primary
	p.Name, p.State, p.LSN, p.Timeline, p.Epoch, p.LeaseMS = long+"1", status.StateAdmitting, "FFFFFFFF/FFFFFFFF", 4294967295, 123456, 99999
	q := standby(long + "2")
	q.LSN, q.Timeline, q.LagBytes, q.State = "FFFFFFFF/FFFFFFFF", 4294967295, new(uint64(1<<64-1)), status.StateUnreachable
	q.WhyNot, q.Said = "no link", strings.Repeat("x", 200)
	widest.Primary, widest.Members, widest.Durability.Set = p.Name, members(p, q), []string{p.Name, q.Name}
	waiting := healthy
	waiting.Redundant, waiting.Members = false, members(primary, lost)
	waiting.Waits = &status.Wait{MS: 12345, For: []string{"pg2", "pg3"}, Why: "no standby acknowledges; pg2: postgres cannot replay a record of Tablespace: FATAL:  directory \"/ts\" does not exist; pg3: no link for 1.2s"}
	return map[string]status.Doc{"async": async(healthy), "no-witness": noWitness(healthy), "healthy": healthy, "waiting": waiting, "degraded": degraded, "one-copy": oneCopy(healthy), "read-only": readOnly(healthy), "electing": electing, "updating": updating, "not-copied": notCopied(healthy), "newer-images": newerImages(healthy, 3), "newer-image": newerImages(healthy, 1), "paused": paused, "alone": alone, "forming": forming, "making": bootstrapping(), "chosen": chosen(healthy), "removed": removed(), "widest": widest, "following": following()}
}

func following() status.Doc {
	return status.Doc{Node: "pg1", Version: "0.2.0", Phase: status.PhaseFollowing, Followers: []status.Follower{
		{Name: "pg1", State: "detached", Source: "old:5432", LSN: "0/5000000", Trouble: "old:5432 does not answer (connection refused)"},
		{Name: "pg2", State: "streaming", Source: "old:5432", LSN: "0/5000100", LagBytes: new(uint64(2 << 20)), LagMS: new(int64(1500))},
		{Name: "pg3", State: "cloning", Source: "old:5432", Task: "copying: 12 of 23 MB"},
	}}
}

func async(d status.Doc) status.Doc {
	d.Durability.Mode = "async"
	return d
}

func noWitness(d status.Doc) status.Doc {
	d.Redundant, d.Durability.Set = false, []string{"pg1", "pg2"}
	d.Members = members(d.Members[0], d.Members[1], status.Member{Name: "pg3", Role: status.RoleWitness, State: status.StateUnreachable, WhyNot: "no link for 41s"})
	return d
}

// bootstrapping is a cluster at its first start.
func bootstrapping() status.Doc {
	return status.Doc{
		Cluster: "7c1f9a2b4d5e6f70", Node: "pg2", Version: "0.2.0", Phase: "blank", Leader: "pg3", Decision: "waiting for the founder", Rule: "R140",
		Forming: "the database is being made on pg1; the others copy it afterwards", Members: members(
			status.Member{Name: "pg1", Role: status.RoleStandby, State: status.StateFounding, Linked: true, Version: "0.2.0"},
			status.Member{Name: "pg2", Role: status.RoleStandby, State: status.StateWaiting, Linked: true, Version: "0.2.0"}),
	}
}

// chosen is a cluster whose primary does not serve yet.
func chosen(d status.Doc) status.Doc {
	d.Primary, d.Redundant, d.Members = "", false, slices.Clone(d.Members)
	d.Members[0].State, d.Backups = status.StateStarting, nil
	return d
}

// readOnly is a cluster whose disks are nearly full.
func readOnly(d status.Doc) status.Doc {
	d.Members = slices.Clone(d.Members)
	for i := range d.Members {
		d.Members[i].DiskLeft = "120 MB of 10000 MB"
	}
	d.Refuses = "new writes are refused: 120 MB of 10000 MB of the disk of pg1 are free. New writes come back by themselves at 288 MB: give the volume more room, or delete something"
	return d
}

// notCopied is a cluster whose primary has indexes that its standbys lack.
func notCopied(d status.Doc) status.Doc {
	d.Members = slices.Clone(d.Members)
	d.Members[0].NotCopied = []string{"no standby has the indexes of pgvecto.rs (index public.clip_index in database immich and 1 more): run REINDEX on them after each failover"}
	return d
}

// newerImages is a cluster with data of 17, after some nodes were started with an image of 18.
func newerImages(d status.Doc, nodes int) status.Doc {
	d.Members = slices.Clone(d.Members)
	for i := range d.Members {
		d.Members[i].Data, d.Members[i].Image = 17, 17
		if i < nodes {
			d.Members[i].Image = 18
		}
	}
	return d
}

// removed is the status of a removed node.
func removed() status.Doc {
	return status.Doc{
		Node: "pg3", Version: "0.2.0", Phase: status.PhaseRemoved,
		Forming: "an operator removed pg3 from the cluster; its data are left as they are. To have it back: `pgquorum member add pg3` on another node, and move this volume aside",
		Members: []status.Member{{Name: "pg3", Role: status.RoleUnknown, State: status.StateDown, Linked: true, Version: "0.2.0"}},
	}
}

func TestStatusTable(t *testing.T) {
	all := docs()
	maps.Copy(all, withConfig())
	maps.Copy(all, verdictDocs())
	maps.Copy(all, withGateways(all["healthy"]))
	for name, d := range all {
		t.Run(name, func(t *testing.T) {
			got := renderStatus(withProblems(d), slices.Contains([]string{"verbose", "widest", "async", "degraded", "updating"}, name))
			for line := range strings.SplitSeq(got, "\n") {
				if n := utf8.RuneCountInString(line); n > widthMax {
					t.Errorf("%d columns: %s", n, line)
				}
			}
			path := filepath.Join("testdata", "status", name+".txt")
			if *rewrite {
				if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(path)
			if err != nil || got != string(want) {
				t.Fatalf("%s is stale (%v); run with -rewrite. Got:\n%s", path, err, got)
			}
		})
	}
}

func TestStatusExitCodes(t *testing.T) {
	for name, want := range map[string]int{"healthy": exitOK, "degraded": exitOK, "electing": exitNoPrimary, "paused": exitNoPrimary, "forming": exitNoPrimary} {
		env := node(t, answer(http.StatusOK, docs()[name]))
		c, out := call(env)
		if code := Status(t.Context(), c); code != want || out.String() != renderStatus(withProblems(docs()[name]), false) {
			t.Errorf("%s: code %d, want %d:\n%s", name, code, want, out)
		}
		c, out = call(env, "--json")
		var d status.Doc
		if code := Status(t.Context(), c); code != want || json.Unmarshal(out.Bytes(), &d) != nil || renderStatus(d, false) != renderStatus(withProblems(docs()[name]), false) {
			t.Errorf("%s --json: code %d, want %d:\n%s", name, code, want, out)
		}
	}
	c, out := call(map[string]string{"PGQUORUM_STATE_DIR": t.TempDir()})
	if Status(t.Context(), c) != exitFailure || !strings.Contains(out.String(), "this is a single server, not a member of a cluster") {
		t.Errorf("no socket, no peers: %s", out)
	}
	c, out = call(map[string]string{"PGQUORUM_STATE_DIR": t.TempDir(), "PGQUORUM_PEERS": "pg1"})
	if Status(t.Context(), c) != exitFailure || !strings.Contains(out.String(), "there is no socket") {
		t.Errorf("no socket: %s", out)
	}
	c, out = call(nil, "--nonsense")
	if Status(t.Context(), c) != exitUsage || !strings.Contains(out.String(), "usage: pgquorum status") {
		t.Errorf("unknown flag: %s", out)
	}
}

func TestStatusWatch(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	n := 0
	env := node(t, func(w http.ResponseWriter, r *http.Request) {
		if n++; n == 3 {
			cancel()
		}
		answer(http.StatusOK, docs()["healthy"])(w, r)
	})
	c, out := call(env, "-w", "--every", "100ms")
	Status(ctx, c)
	if strings.Count(out.String(), "primary   pg1") < 2 {
		t.Fatalf("printed once only:\n%s", out)
	}
}

func TestSwitchover(t *testing.T) {
	switchover, pause := Command(cluster.OpSwitchover), Command(cluster.OpPause)
	var asked cluster.Request
	reply := status.Outcome{OK: true, Message: "pg2 is the primary", DurationMS: 123}
	code := http.StatusOK
	env := node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != status.PathRequest { // a poll for the progress
			return
		}
		asked = cluster.Request{}
		_ = json.NewDecoder(r.Body).Decode(&asked)
		answer(code, reply)(w, r)
	})
	c, out := call(env, "pg2")
	if switchover(t.Context(), c) != exitOK || out.String() != "pg2 is the primary (0.12 s)\n" || asked != (cluster.Request{Op: cluster.OpSwitchover, Target: "pg2"}) {
		t.Fatalf("%+v: %s", asked, out)
	}
	c, out = call(env, "--timeout", "9s")
	if switchover(t.Context(), c) != exitOK || asked.Target != "" {
		t.Fatalf("%+v: %s", asked, out)
	}
	c, out = call(env, "pg2", "pg3")
	if switchover(t.Context(), c) != exitUsage {
		t.Fatalf("two targets: %s", out)
	}
	remove := Command(cluster.OpRemove)
	if c, out := call(env); remove(t.Context(), c) != exitUsage || !strings.HasPrefix(out.String(), "pgquorum: name the node\nusage: pgquorum member remove NODE ") {
		t.Fatalf("a removal of nobody: %s", out)
	}
	if c, out := call(env, "pg3"); remove(t.Context(), c) != exitOK || asked != (cluster.Request{Op: cluster.OpRemove, Target: "pg3"}) {
		t.Fatalf("%+v: %s", asked, out)
	}
	reply, code = status.Outcome{Message: "pause is not available yet"}, http.StatusConflict
	c, out = call(env)
	if c, out := call(env, "pg2"); pause(t.Context(), c) != exitUsage {
		t.Fatalf("a pause of one node: %s", out)
	}
	if pause(t.Context(), c) != exitFailure || out.String() != "pgquorum: pause: pause is not available yet\n" || asked.Op != "pause" {
		t.Fatalf("%+v: %s", asked, out)
	}
}

// TestNodeStopsDuringCommand: a command whose node stops meanwhile has an unknown result.
func TestNodeStopsDuringCommand(t *testing.T) {
	env := node(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	c, out := call(env)
	if Command(cluster.OpUpgrade)(t.Context(), c) != exitFailure || !strings.Contains(out.String(), "which may still complete: run pgquorum status") {
		t.Errorf("got %s", out)
	}
}

func TestHealthAsksNode(t *testing.T) {
	env := node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("ready") != "" {
			answer(http.StatusServiceUnavailable, status.Outcome{Message: "neither serves nor streams: cloning"})(w, r)
			return
		}
		answer(http.StatusOK, status.Outcome{OK: true, Message: "cloning from the primary"})(w, r)
	})
	c, out := call(env)
	if Health(t.Context(), c) != exitOK || out.String() != "cloning from the primary\n" {
		t.Fatalf("got %s", out)
	}
	c, out = call(env, "--ready")
	if Health(t.Context(), c) != exitFailure || out.String() != "pgquorum: neither serves nor streams: cloning\n" {
		t.Fatalf("got %s", out)
	}
}

func TestSocketPath(t *testing.T) {
	getenv := func(string) string { return "" }
	dir := t.TempDir()
	for runtime, want := range map[string]string{
		dir:                          filepath.Join(dir, "api.sock"),
		filepath.Join(dir, "absent"): "/var/lib/postgresql/pgquorum/run/api.sock",
	} {
		if got := socketPath(runtime, getenv); got != want {
			t.Errorf("socketPath(%s) = %s, want %s", runtime, got, want)
		}
	}
	if got := socketPath("/nowhere", func(string) string { return "/s" }); got != "/s/run/api.sock" {
		t.Errorf("got %s", got)
	}
}

// TestNothingControlsTheTerminal: a name in a database may hold anything.
func TestNothingControlsTheTerminal(t *testing.T) {
	in := "a\x1b[2J\x07b\u009b1mc\x7fd\te\\u001b\n"
	b, err := json.Marshal(in)
	if err != nil {
		t.Fatal(err)
	}
	var out string
	if err := json.Unmarshal(printable(b), &out); err != nil || out != "a?[2J?b?1mc?d\te\\u001b\n" {
		t.Errorf("%q, %v", out, err)
	}
}

// withProblems completes a fixture as a node would. The fixture has the text of a node's problem in its Trouble.
func withProblems(d status.Doc) status.Doc {
	if d.Problems != nil {
		return d
	}
	var reported cluster.Problems
	add := func(node string, code cluster.ProblemCode, text string) {
		if p := cluster.NewProblem(code, cluster.SeverityError, text, ""); text != "" {
			p.Node = cluster.NodeName(node)
			reported = append(reported, p)
		}
	}
	for _, m := range d.Members {
		add(m.Name, cluster.ProblemTaskFailed, m.Trouble)
	}
	for _, f := range d.Followers {
		add(f.Name, cluster.ProblemFollowFailing, f.Trouble)
	}
	d.Members, d.Followers = slices.Clone(d.Members), slices.Clone(d.Followers)
	d.SetProblems(reported)
	return d
}
