// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest/facts"
)

// defect is a way in which a simulated Postgres is wrong.
type defect string

// controls has for each fact a Postgres for which it is not true.
var controls = []struct {
	fact   string
	defect defect
}{
	{"diverged receiver counts", "refuses a diverged standby"},
	{"conninfo does not end a receiver", "a reload ends the receiver"},
	{"timelines collide", "numbers of its own"},
	{"stubs reserve timelines", "stubs are ignored"},
	{"recovery ends at a gap", "gaps are passed over"},
	{"rewind needs the checkpoint", "always rewinds"},
	{"rewind needs the checkpoint", "never rewinds"},
	{"list armed late", "armed at once"},
	{"list armed before", "a promotion disarms"},
	{"waiting commit is invisible", "shows what waits"},
	{"waiting commit is invisible", "a crash forgets what waits"},
	{"stop makes it visible", "a stop forgets what waits"},
	{"wait ends with the standby", "no receiver comes back"},
	{"wait ends with the list", "the list never changes"},
	{"listed name counts", "names are checked"},
	{"slot admits one", "slots of their own"},
	{"received timeline jumps", "shows what is on disk"},
	{"restarted receiver shows too little", "shows what is on disk"},
	{"sessions outlive the postmaster", "sessions end with it"},
	{"reader blocks promotion", "readers are terminated"},
	{"ended receiver keeps what it acknowledged", "a receiver forgets"},
	{"attach before the promotion", "a promotion ends WAL senders"},
	{"no receiver behind a backlog", "replay continues"},
	{"no receiver behind a pause", "a pause is ignored"},
	{"switch record ends a segment", "a switch record is short"},
	{"promotion takes all WAL", "takes what is replayed"},
	{"crash keeps what was acknowledged", "a crash forgets what waits"},
	{"clean stop leaves nothing behind", "waits for no standby"},
}

// TestFactsControl checks that each fact fails for a Postgres that is wrong. A fact that always holds would prove
// nothing.
func TestFactsControl(t *testing.T) {
	covered := map[string]bool{}
	for _, c := range controls {
		covered[c.fact] = true
		t.Run(strings.ReplaceAll(c.fact+", "+string(c.defect), " ", "_"), func(t *testing.T) {
			for seed := uint64(1); seed <= 3; seed++ {
				w := factsWorld(t, seed)
				w.defect = c.defect
				if err := factNamed(t, c.fact).Try(w); err == nil {
					t.Errorf("seed %d: holds", seed)
				} else if seed == 1 {
					t.Log(err)
				}
			}
		})
	}
	for _, f := range facts.All() {
		if !covered[f.Name] {
			t.Errorf("%q cannot fail", f.Name)
		}
	}
}

func factNamed(t *testing.T, name string) facts.Fact {
	t.Helper()
	for _, f := range facts.All() {
		if f.Name == name {
			return f
		}
	}
	t.Fatalf("there is no fact %q", name)
	return facts.Fact{}
}

// defectiveServer is a server that does one thing wrong.
type defectiveServer struct{ *simServer }

func (p defectiveServer) is(l defect) bool { return p.s.defect == l }

// Backup implements facts.Server.
func (p defectiveServer) Backup(name, slot string, list ...string) facts.Server {
	if p.is("slots of their own") {
		slot = name
	}
	return p.simServer.Backup(name, slot, list...)
}

// Order implements facts.Server.
func (p defectiveServer) Order(up facts.Server, app string) {
	switch {
	case p.is("refuses a diverged standby") && app == "diverged", p.is("no receiver comes back") && p.Parked():
		return
	case p.is("names are checked"):
		app = "no " + app
		if up.Sender("no other") == "" {
			app = "other"
		}
	}
	p.simServer.Order(up, app)
}

// Parked reports whether it had an upstream and has none now.
func (p defectiveServer) Parked() bool { return p.l.pg != nil && p.l.upstreamConf.host == "" }

// ClearConninfo implements facts.Server.
func (p defectiveServer) ClearConninfo() {
	p.simServer.ClearConninfo()
	if p.is("a reload ends the receiver") {
		p.EndReceiver()
	}
}

// Promote implements facts.Server.
func (p defectiveServer) Promote() {
	d := p.n.vol.pg
	switch p.s.defect {
	case "numbers of its own":
		d.stubsBelow = cluster.Timeline(p.n.idx + 2)
	case "readers are terminated":
		p.pg().unblock()
	case "a promotion ends WAL senders":
		for _, s := range append([]*stream(nil), p.pg().senders...) {
			s.close()
		}
	case "takes what is replayed":
		d.recs = d.recs[:p.pg().replayed]
		d.flushed = len(d.recs)
	}
	p.simServer.Promote()
	if p.is("a promotion disarms") {
		p.pg().syncRepActive = false
	}
}

// AddStubs implements facts.Server.
func (p defectiveServer) AddStubs(t cluster.Timeline) {
	if !p.is("stubs are ignored") {
		p.simServer.AddStubs(t)
	}
}

// RemoveStubs implements facts.Server.
func (p defectiveServer) RemoveStubs() {
	if !p.is("gaps are passed over") {
		p.simServer.RemoveStubs()
	}
}

// Rewind implements facts.Server.
func (p defectiveServer) Rewind(from facts.Server) bool {
	switch p.s.defect {
	case "always rewinds":
		p.n.vol.pg.copyFrom(nodeOf(from).vol.pg)
		return true
	case "never rewinds":
		return false
	}
	return p.simServer.Rewind(from)
}

// List implements facts.Server.
func (p defectiveServer) List(names ...string) {
	if p.is("the list never changes") {
		return
	}
	p.simServer.List(names...)
	if p.is("armed at once") {
		p.pg().syncRepActive = true
	}
}

// Has implements facts.Server.
func (p defectiveServer) Has(x facts.Tx) bool {
	if p.is("shows what waits") {
		return idsOf(p.n.vol.pg)[x.(*simTx).id]
	}
	return p.simServer.Has(x)
}

// forget removes the commits that still wait for standbys from the files.
func (p defectiveServer) forget() {
	if w := p.pg().waiting; len(w) > 0 {
		d := p.n.vol.pg
		d.recs = d.recs[:w[0].n-1]
		d.flushed = len(d.recs)
	}
}

// Kill implements facts.Server.
func (p defectiveServer) Kill() {
	if p.is("a crash forgets what waits") {
		p.forget()
	}
	p.simServer.Kill()
}

// Stop implements facts.Server.
func (p defectiveServer) Stop() {
	switch p.s.defect {
	case "a stop forgets what waits":
		p.forget()
	case "waits for no standby":
		p.pg().beginFastShutdown()
		p.simServer.Kill()
		return
	}
	p.simServer.Stop()
}

// KillPostmaster implements facts.Server.
func (p defectiveServer) KillPostmaster() {
	if p.is("sessions end with it") {
		p.simServer.Kill()
		return
	}
	p.simServer.KillPostmaster()
}

// PauseReplay implements facts.Server.
func (p defectiveServer) PauseReplay() {
	if !p.is("a pause is ignored") {
		p.simServer.PauseReplay()
	}
}

// EndReceiver implements facts.Server.
func (p defectiveServer) EndReceiver() {
	p.simServer.EndReceiver()
	d := p.n.vol.pg
	switch p.s.defect {
	case "replay continues":
		p.pg().unblock()
	case "a receiver forgets":
		d.recs = d.recs[:len(d.recs)-1]
		d.flushed = len(d.recs)
	}
}

// Received implements facts.Server.
func (p defectiveServer) Received() cluster.Position {
	if p.is("shows what is on disk") {
		return p.Position()
	}
	return p.simServer.Received()
}

// Switch implements facts.Server.
func (p defectiveServer) Switch() {
	if p.is("a switch record is short") {
		r := p.pg().write(p.pg().timeline(), 0)
		p.s.must("it is flushed", func() bool { return p.Position().LSN >= r.end })
		return
	}
	p.simServer.Switch()
}
