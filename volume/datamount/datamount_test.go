// SPDX-License-Identifier: Apache-2.0

package datamount

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// project plays an original node and two clones. Their files survive down, and nothing else does.
type project struct {
	now   time.Duration
	boots uint64

	mount    Mount // without its Boot
	memories map[cluster.NodeName]Memory

	original *Original // nil: it is down
	clones   map[cluster.NodeName]*Clone
}

const clusterID = "c1"

// newProject returns a project that has run once, and is down.
func newProject() *project {
	p := &project{mount: Mount{Cluster: clusterID, Stamp: Stamp{Created: "1", Project: "shop"}}, memories: map[cluster.NodeName]Memory{}}
	p.down()
	p.up()
	p.stamp()
	p.down()
	return p
}

func (p *project) down() { p.original, p.clones = nil, map[cluster.NodeName]*Clone{} }

func (p *project) up() {
	for _, name := range []cluster.NodeName{"db1", "db2", "db3"} {
		p.start(name)
	}
	p.talk()
}

func (p *project) start(name cluster.NodeName) {
	if name != "db1" {
		p.clones[name] = NewClone(p.memories[name], true, 1, p.now)
		return
	}
	p.boots++
	m := p.mount
	m.Boot = p.boots
	p.original = NewOriginal(m)
}

// talk exchanges reports until nothing changes any more.
func (p *project) talk() {
	for range 5 {
		for _, name := range slices.Sorted(maps.Keys(p.clones)) {
			p.step(name)
		}
		p.store(false)
	}
}

// step lets a clone hear all nodes that run, and tell the original node.
func (p *project) step(name cluster.NodeName) {
	c := p.clones[name]
	for other, peer := range p.clones {
		if other != name {
			c.Hear(other, Report{Opinion: new(peer.Opinion())}, p.now)
		}
	}
	if p.original != nil {
		c.Hear("db1", Report{Mount: new(p.original.Mount(p.mount.Cluster))}, p.now)
	}
	c.Step(clusterID, c.Begun() && len(p.clones) > 1, p.now)
	if m, due := c.Unstored(clusterID); due {
		p.memories[name] = m
		c.Stored(m)
	}
	if p.original != nil {
		p.original.Hear(name, Report{Opinion: new(c.Opinion())})
	}
}

func (p *project) store(changed bool) {
	if p.original == nil {
		return
	}
	if s, due := p.original.Unstored(changed); due {
		p.mount.Stamp = s
		p.original.Stored(s)
	}
}

// stamp is a change of the data that the clones hear of.
func (p *project) stamp() {
	p.store(true)
	p.talk()
}

func (p *project) expect(t *testing.T, want Difference, begun bool) {
	t.Helper()
	if got := p.original.Differs(); got != want {
		t.Fatalf("the mount differs as %q, not %q", got, want)
	}
	for name, c := range p.clones {
		if c.Begun() != begun {
			t.Fatalf("%s has begun: %t", name, c.Begun())
		}
	}
}

// TestExchange: the clones begin only with the mount that they know, however long they wait and however often they are
// restarted (PROTOCOL 9.19).
func TestExchange(t *testing.T) {
	for name, c := range map[string]struct {
		exchange func(*Mount)
		want     Difference
	}{
		"the same":              {func(*Mount) {}, None},
		"moved to another disk": {func(m *Mount) { m.Stamp.Created = "2" }, None},
		"a renamed project":     {func(m *Mount) { m.Stamp.Project = "store" }, None},
		"a stamp nobody heard":  {func(m *Mount) { m.Stamp.Confirmed = m.Stamp.Count; m.Stamp.Count++ }, None},
		"emptied":               {func(m *Mount) { *m = Mount{} }, Empty},
		"an archive":            {func(m *Mount) { m.Stamp.Count-- }, Older},
		"from before the swap":  {func(m *Mount) { *m = Mount{Single: true} }, Single},
		"unpacked over it":      {func(m *Mount) { m.Single = true }, Single},
		"another cluster":       {func(m *Mount) { m.Cluster = "c0" }, OtherCluster},
		"back from a trial":     {func(m *Mount) { m.Stamp.Count += 9; m.Stamp.Confirmed += 9 }, Newer},
		"copied for a trial":    {func(m *Mount) { m.Stamp.Created, m.Stamp.Project = "2", "trial" }, Copied},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject()
			own := p.mount
			c.exchange(&p.mount)
			for range 20 {
				p.down()
				p.up()
				p.now += 2 * Patience
				p.stamp()
				p.expect(t, c.want, c.want == None)
			}
			if c.want != None {
				p.down()
				p.mount = own
				p.up()
				p.expect(t, None, true)
			}
		})
	}
}

// TestOnlyExchangesAreQuestioned: nodes stop, start and miss each other's stamps at random. That alone never raises the
// question, and any archive whose successor a clone has stored does.
func TestOnlyExchangesAreQuestioned(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		p := newProject()
		archives := []Mount{p.mount}
		for range 80 {
			name := []cluster.NodeName{"db1", "db2", "db3"}[random.IntN(3)]
			switch action := random.IntN(8); {
			case action == 0:
				p.start(name)
			case action == 1 && name == "db1":
				p.original = nil
			case action == 1:
				delete(p.clones, name)
			case action == 2:
				p.now += time.Duration(random.Int64N(int64(Patience)))
			case name == "db1":
				p.store(action == 3)
				archives = append(archives, p.mount)
			case p.clones[name] != nil:
				p.step(name)
				if d := p.clones[name].Opinion().Differs; d != None {
					t.Fatalf("seed %d: %s finds its own mount %s", seed, name, d)
				}
			}
		}
		known := max(p.memories["db2"].Stamp.Count, p.memories["db3"].Stamp.Count)
		for _, archive := range slices.DeleteFunc(archives, func(m Mount) bool { return m.Stamp.Count >= known }) {
			p.down()
			p.mount = archive
			p.up()
			p.expect(t, Older, false)
		}
	}
}

// TestLateMount: the clones do without a node that does not start, but its mount is still questioned when it does.
func TestLateMount(t *testing.T) {
	p := newProject()
	p.start("db2")
	p.start("db3")
	p.now += Patience - time.Second
	p.talk()
	if p.clones["db2"].Begun() {
		t.Fatal("db2 has not waited for the mount")
	}
	p.now += time.Second
	p.mount = Mount{}
	p.talk()
	p.start("db1")
	p.talk()
	p.expect(t, Empty, true)
}

// TestBesideRunningClones: an empty mount rebuilds the node and continues the count, and an archive is refused.
func TestBesideRunningClones(t *testing.T) {
	p := newProject()
	p.up()
	archive := p.mount
	p.mount = Mount{}
	p.start("db1")
	p.talk()
	p.mount.Cluster = clusterID // it has joined
	p.talk()
	p.expect(t, None, true)

	p.mount = archive
	p.start("db1")
	p.start("db3")
	p.talk()
	p.expect(t, Older, true)
}

func TestUseClones(t *testing.T) {
	p := newProject()
	p.mount.Stamp.Count--
	p.up()
	p.original.Choose(UseClones)
	p.talk()
	p.expect(t, Older, true)
	p.mount = Mount{}
	p.start("db1")
	p.talk()
	p.expect(t, None, true)
}

// TestUseMount: a clone makes way once. Back with an empty volume, it may hear the choice again from within the next cluster.
func TestUseMount(t *testing.T) {
	p := newProject()
	p.mount = Mount{}
	p.up()
	p.original.Choose(UseMount)
	p.talk()
	if !p.clones["db2"].MustStepAside() {
		t.Fatal("db2 stays")
	}
	back := NewClone(Memory{}, false, 1, p.now)
	for _, id := range []string{"", "c2", "c2"} {
		back.Hear("db1", Report{Mount: new(p.original.Mount(id))}, p.now)
		back.Step(id, id != "", p.now)
	}
	if back.MustStepAside() || !back.Begun() {
		t.Fatal("db2 does not take part in the next cluster")
	}
}

// TestOlderRelease: a rolling update does not wait for reports that older nodes never send.
func TestOlderRelease(t *testing.T) {
	c := NewClone(Memory{Cluster: clusterID}, true, 1, 0)
	c.Hear("db3", Report{}, 0)
	c.Step(clusterID, false, 0)
	if !c.Begun() {
		t.Fatal("it waits")
	}
}

func TestQuestion(t *testing.T) {
	nodes := Nodes{Original: "db1", Clones: []cluster.NodeName{"db2", "db3"}}
	for _, d := range []Difference{Empty, Single, OtherCluster, Older, Newer, Copied} {
		lines := strings.Split(nodes.Question(d, nil), "\n")
		if strings.Contains(lines[0], " . ") {
			t.Errorf("%s has no words: %s", d, lines[0])
		}
		for _, command := range []string{"down", "exec db1 pgquorum use mount", "exec db1 pgquorum use clones", "up -d"} {
			if !slices.Contains(lines, "docker compose "+command) {
				t.Errorf("%s lacks %s", d, command)
			}
		}
	}
}

func TestStoppedNodesAreNamed(t *testing.T) {
	nodes := Nodes{Original: "db1", Clones: []cluster.NodeName{"db2", "db3"}}
	for _, text := range []string{nodes.Question(Older, nodes.Clones), nodes.Progress(nodes.Clones)} {
		if !slices.Contains(strings.Split(text, "\n"), "docker compose up -d db2 db3") {
			t.Errorf("no command starts the clones:\n%s", text)
		}
	}
}
