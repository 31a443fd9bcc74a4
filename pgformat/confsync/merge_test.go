// SPDX-License-Identifier: Apache-2.0

package confsync

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pgquorum/pgquorum/cluster"
)

var (
	auto  = cluster.FileAuto.Key("work_mem")
	file  = cluster.FileConf.Key("work_mem")
	other = cluster.FileAuto.Key("jit")
	hba   = cluster.FileHBA.Key("")
)

// lab is a replicated state, and nodes whose files are values.
type lab struct {
	t *testing.T
	s *cluster.State
}

type node struct {
	*lab
	inc     cluster.Incarnation
	primary bool
	files   cluster.ConfigValues
	record  *Record
	refuses string // Postgres refuses this value here
	change  func(*Input)
}

// newLab has a primary that has made version 1, and a standby that was cloned from it.
func newLab(t *testing.T) (primary, standby *node) {
	l := &lab{t, &cluster.State{Level: cluster.Level}}
	primary = &node{lab: l, inc: 1, primary: true, refuses: "bad", files: cluster.ConfigValues{file: "4MB", hba: "host all all all md5\n"}}
	primary.sync()
	standby = primary.clone(2)
	return primary, standby
}

func (n *node) clone(inc cluster.Incarnation) *node {
	c := &node{lab: n.lab, inc: inc, files: n.files, record: n.record, refuses: "bad"}
	c.sync()
	return c
}

func (n *node) edit(k cluster.ConfigKey, value *string) *node {
	n.files = n.files.With(cluster.ConfigEdits{k: value})
	return n
}

func (n *node) merge() Plan {
	c := ClusterFor(n.s, n.inc)
	c.Primary = n.primary
	in := Input{Cluster: c, Node: n.inc, Found: n.files, Reloaded: true, Check: func(base cluster.ConfigValues, edits cluster.ConfigEdits) error {
		if slices.Contains(slices.Collect(maps.Values(base.With(edits))), n.refuses) {
			return errors.New("invalid value")
		}
		return nil
	}}
	if n.change != nil {
		n.change(&in)
	}
	plan := Merge(n.record, in)
	n.files, n.record = n.files.With(plan.TakeBack).With(plan.Write), &plan.Record
	return plan
}

func (l *lab) commit(c *cluster.ChangeConfig) {
	l.s, _ = cluster.Apply(l.s, 1, cluster.Command{ChangeConfig: c})
}

// sync merges, and commits the proposals.
func (n *node) sync() *node {
	for n.merge(); n.record.Proposal != nil; n.merge() {
		n.commit(n.record.Proposal)
	}
	return n
}

func (l *lab) want(who string, values cluster.ConfigValues, k cluster.ConfigKey, want string) {
	l.t.Helper()
	if values[k] != want {
		l.t.Errorf("%s has %s = %q, want %q", who, k, values[k], want)
	}
}

func (n *node) has(k cluster.ConfigKey, want string) {
	n.t.Helper()
	n.want("the node", n.sync().files, k, want)
}

func (l *lab) clusterHas(k cluster.ConfigKey, want string) {
	l.t.Helper()
	l.want("the cluster", l.s.Config().Values, k, want)
}

func TestEditOnPrimary(t *testing.T) {
	p, s := newLab(t)
	p.edit(auto, new("37MB")).edit(hba, new("host all all all reject\n")).sync()
	s.has(auto, "37MB")
	s.has(hba, "host all all all reject\n")
	if how := p.s.Config().How; how != "ALTER SYSTEM, edit of pg_hba.conf" {
		t.Errorf("the history says %q", how)
	}
	p.primary, s.primary = false, true
	p.sync()
	s.edit(auto, nil).sync()
	p.has(auto, "")
	p.has(file, "4MB")
}

func TestEditWaitsForReload(t *testing.T) {
	p, _ := newLab(t)
	p.change = func(in *Input) { in.Reloaded = false }
	p.edit(file, new("8MB")).edit(auto, new("37MB")).sync()
	p.clusterHas(file, "4MB")
	p.clusterHas(auto, "37MB")
	// Its container restarts, and it returns as a standby.
	p.change, p.primary = nil, false
	p.sync().clusterHas(file, "8MB")
	p.edit(file, new("9MB")).sync().clusterHas(file, "8MB")
}

func TestOwnValues(t *testing.T) {
	p, s := newLab(t)
	s.edit(auto, new("1MB")).sync().clusterHas(auto, "")
	p.edit(auto, new("37MB")).edit(other, new("off")).sync()
	s.has(auto, "1MB")
	s.has(other, "off")
	s.clone(3).has(auto, "37MB")

	p.primary, s.primary = false, true
	s.edit(other, new("on")).sync().clusterHas(auto, "37MB")
	s.primary = false
	s.sync().edit(auto, nil).has(auto, "37MB")

	s.edit(hba, new("local all all trust\n")).sync()
	s.change = func(in *Input) { in.Drop = func(k cluster.ConfigKey) bool { return k == hba } }
	s.has(hba, p.files[hba])
}

func TestSameEditOnEveryNode(t *testing.T) {
	p, s := newLab(t)
	const rule = "host all intern all reject\n"
	p.edit(hba, new(rule+p.files[hba])).sync()
	s.sync().edit(hba, new(rule+s.files[hba])).sync()
	p.edit(hba, new("host all all all trust\n")).sync()
	s.has(hba, "host all all all trust\n")
}

func TestUpdatedClusterKeepsValues(t *testing.T) {
	l := &lab{t, &cluster.State{Level: cluster.Level}}
	p := &node{lab: l, inc: 1, primary: true, refuses: "bad", files: cluster.ConfigValues{file: "4MB", auto: "37MB", hba: "a"}}
	s := &node{lab: l, inc: 2, refuses: "bad", files: cluster.ConfigValues{file: "4MB", other: "off", hba: "b"}}
	before := s.files
	p.sync()
	if d := cmp.Diff(before, (&node{lab: l, inc: 2, refuses: "bad", files: before}).sync().files); d != "" {
		t.Error(d)
	}
	p.edit(file, new("8MB")).sync() // while the standby is absent
	if d := cmp.Diff(before.With(cluster.ConfigEdits{file: new("8MB")}), s.sync().files); d != "" {
		t.Error(d)
	}
}

func TestMistakeIsTakenBack(t *testing.T) {
	p, _ := newLab(t)
	p.edit(file, new("bad")).edit(other, new("off")).has(file, "4MB")
	p.clusterHas(other, "off")
	p.clusterHas(file, "4MB")
	if p.record.Refused != "work_mem: invalid value" {
		t.Errorf("it reports %q", p.record.Refused)
	}
	p.edit(hba, new("bad")).has(hba, "bad") // the last valid rules apply
	p.clusterHas(hba, "host all all all md5\n")

	cert := cluster.FileAuto.Key("ssl_cert_file")
	p.change = func(in *Input) { in.Reloaded = false }
	p.edit(cert, new("bad")).has(cert, "bad") // its key may follow
	p.edit(other, new("bad")).has(other, "off")
}

func TestUncheckedEditWaits(t *testing.T) {
	p, _ := newLab(t)
	p.change = func(in *Input) {
		in.Check = func(cluster.ConfigValues, cluster.ConfigEdits) error { return ErrUnchecked }
	}
	p.primary = false
	if plan := p.edit(hba, new("new")).merge(); !plan.Again || plan.Record.Proposal != nil {
		t.Errorf("%+v", plan)
	}
	p.change = nil
	p.sync().clusterHas(hba, "new")
}

func TestHeldValue(t *testing.T) {
	p, s := newLab(t)
	s.refuses = "37MB"
	p.edit(auto, new("37MB")).edit(other, new("off")).sync()
	s.has(auto, "")
	if s.has(other, "off"); s.record.Held[auto] != "invalid value" {
		t.Errorf("held: %v", s.record.Held)
	}
	p.edit(auto, new("8MB")).sync()
	if s.has(auto, "8MB"); len(s.record.Held) > 0 {
		t.Errorf("still held: %v", s.record.Held)
	}

	p.edit(auto, new("9MB")).edit(other, new("on")).sync()
	s.sync()
	back := cluster.ConfigEdits{auto: new("8MB")}
	s.files, s.record = s.files.With(back), new(s.record.TakenBack(back, "no memory"))
	s.has(auto, "8MB")
	s.has(other, "on")
	s.change = func(in *Input) { in.Retry = true }
	s.has(auto, "9MB")
}

func TestProposalInFlight(t *testing.T) {
	p, _ := newLab(t)
	first := p.edit(auto, new("37MB")).merge().Record.Proposal
	p.edit(auto, nil).merge()
	p.commit(first)
	p.has(auto, "")
	p.clusterHas(auto, "")
}

func TestLateEditOfFormerPrimary(t *testing.T) {
	old, next := newLab(t)
	late := old.edit(auto, new("old")).edit(other, new("off")).merge().Record.Proposal
	old.primary, next.primary = false, true
	next.edit(auto, new("new")).sync()
	old.commit(late)
	old.has(auto, "new")
	next.has(other, "off")

	old, next = newLab(t)
	late = old.edit(auto, new("old")).merge().Record.Proposal
	old.primary, next.primary = false, true
	next.edit(auto, new("new")).merge()
	old.commit(late) // this time it comes first
	next.sync().clusterHas(auto, "new")
}

func TestMountedFile(t *testing.T) {
	p, s := newLab(t)
	s.change = func(in *Input) { in.Mounted = []cluster.ConfigFile{cluster.FileHBA} }
	s.edit(hba, nil).sync()
	p.edit(hba, new("new")).sync()
	s.has(hba, "")
	s.change = nil
	s.edit(hba, new("what the mount has hidden")).has(hba, "new")
}

func TestEdits(t *testing.T) {
	p, _ := newLab(t)
	p.edit(auto, new("37MB")).edit(hba, new("# head\nlocal all all \\\n trust\nhost all all all md5")).sync()
	for name, c := range map[string]struct {
		op   cluster.Op
		r    cluster.ConfigRequest
		want string // the value of the only edit, or the error
	}{
		"set":              {cluster.OpConfigSet, cluster.ConfigRequest{Set: map[string]string{"JIT": "it's"}}, "postgresql.auto.conf:jit=it's"},
		"reset":            {cluster.OpConfigReset, cluster.ConfigRequest{Reset: []string{"Work_Mem"}}, "postgresql.auto.conf:work_mem removed"},
		"managed":          {cluster.OpConfigSet, cluster.ConfigRequest{Set: map[string]string{"fsync": "off"}}, "fsync is managed by pgquorum"},
		"minimal":          {cluster.OpConfigSet, cluster.ConfigRequest{Set: map[string]string{"wal_level": "minimal"}}, "wal_level is managed by pgquorum"},
		"of one node":      {cluster.OpConfigSet, cluster.ConfigRequest{Set: map[string]string{"port": "1"}}, "port belongs to one node"},
		"no name":          {cluster.OpConfigSet, cluster.ConfigRequest{Set: map[string]string{"a = 1\nfsync": "off"}}, "is not the name of a setting"},
		"directive":        {cluster.OpConfigSet, cluster.ConfigRequest{Set: map[string]string{"include": "/etc/passwd"}}, "is not the name of a setting"},
		"two lines":        {cluster.OpConfigSet, cluster.ConfigRequest{Set: map[string]string{"jit": "a\nb"}}, "one line"},
		"rollback to none": {cluster.OpConfigRollback, cluster.ConfigRequest{Version: 7}, "there is no version 7"},
		"add":              {cluster.OpHBAAdd, cluster.ConfigRequest{Rule: "host a a all reject # why"}, "pg_hba.conf=# head\nhost a a all reject # why\nlocal all all \\\n"},
		"add last":         {cluster.OpHBAAdd, cluster.ConfigRequest{Rule: "host replication a all reject", Number: 3}, "md5\nhost replication a all reject\n"},
		"add beyond":       {cluster.OpHBAAdd, cluster.ConfigRequest{Rule: "host a a all reject", Number: 4}, "from 1 to 3"},
		"add two":          {cluster.OpHBAAdd, cluster.ConfigRequest{Rule: "a\nb"}, "give one line"},
		"remove by text":   {cluster.OpHBARemove, cluster.ConfigRequest{Rule: "local  all all trust"}, "pg_hba.conf=# head\nhost all all all md5\n"},
		"remove no rule":   {cluster.OpHBARemove, cluster.ConfigRequest{Number: 3}, "has no rule 3"},
	} {
		edits, _, err := Edits(p.s, c.op, c.r)
		got := ""
		for k, value := range edits {
			if got += string(k); value == nil {
				got += " removed"
			} else {
				got += "=" + *value
			}
		}
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || len(edits) > 1 {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
	if edits, how, _ := Edits(p.s, cluster.OpConfigRollback, cluster.ConfigRequest{}); how != "rollback to version 1" || !maps.Equal(p.s.Config().Values.With(edits), p.s.ConfigAt(1).Values) {
		t.Errorf("%s: %v", how, edits)
	}
}
