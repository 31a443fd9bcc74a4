// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// operatorKinds are what an operator does on ordinary days. They are drawn only if Options.With names them, and
// configuration files exist only in worlds with "alter system".
var operatorKinds = []faultKind{
	{name: alterSystem, do: (*nemesis).alterSystem},
	{name: "restart", do: func(m *nemesis, n *node) { m.request(n, cluster.Request{Op: cluster.OpRestart}) }},
	{name: "reinit", do: (*nemesis).reinit},
}

const (
	alterSystem = "alter system"
	badValue    = "bad" // Postgres refuses it
	// limitName is the setting that needs a restart. It always falls, which a switchover cannot bring about.
	limitName = "max_connections"
)

// configFiles are the configuration files on a volume, as values. They are replaced, never modified.
type configFiles struct {
	values cluster.ConfigValues
	record *confsync.Record
	own    cluster.ConfigValues // for the checker: what was last set here while it was a standby
}

// runningConfig is what a container knows of its configuration.
type runningConfig struct {
	limit  string // in effect
	pgGen  uint64 // for which that holds
	status cluster.ConfigStatus
}

func (w *World) hasConfig() bool { return slices.Contains(w.opt.With, alterSystem) }

// alterSystem changes a setting. Values grow with time, so that the checker can tell an old one from a new one.
func (m *nemesis) alterSystem(n *node) {
	l := n.life
	if l == nil || l.pg == nil || l.frozen || l.vol.config.record == nil {
		return
	}
	value := strconv.FormatUint(m.w.nextUID(), 10)
	if m.chance(0.2) {
		value = badValue
	}
	k, c := cluster.FileAuto.Key([]string{"work_mem", "jit", limitName}[m.rng.IntN(3)]), &l.vol.config
	switch {
	case l.pg.gate:
	case l.pg.recv != nil && !c.record.Primary && value != badValue:
		value = "own " + value
		c.own = c.own.With(cluster.ConfigEdits{k: &value})
		defer l.syncConfig() // an edit just before its election would count as the primary's
	default:
		return
	}
	l.note("ALTER SYSTEM SET %s = %s", k.Name(), value)
	if l.pg.gate && value != badValue {
		c.own = c.own.With(cluster.ConfigEdits{k: nil})
	}
	c.values = c.values.With(cluster.ConfigEdits{k: &value})
}

// reinit takes a copy away, like a wipe.
func (m *nemesis) reinit(n *node) {
	if m.w.Healthy() == "" {
		m.request(m.other(n), cluster.Request{Op: cluster.OpReinit, Target: n.name, MayStopWrites: true})
	}
}

// watchConfig imitates the node's component for the configuration.
func (l *container) watchConfig() {
	l.after(byAgent, 250*time.Millisecond, l.watchConfig)
	if l.pg != nil {
		l.syncConfig()
	}
	if r := l.vol.config.record; r != nil && r.Proposal != nil {
		_ = l.core.Propose(cluster.Command{ChangeConfig: r.Proposal}.Encode())
		l.pumpSoon()
	}
}

// syncConfig runs the shipped merge, and reports to the machine.
func (l *container) syncConfig() {
	s, c := l.fsm.State(), &l.vol.config
	if !l.w.hasConfig() || s == nil || s.Member(l.vol.inc) == nil || s.Member(l.vol.inc).Boot != l.boot {
		return
	}
	if c.values == nil { // a first clone brings the files of its source
		c.values = cluster.ConfigValues{cluster.FileConf.Key(limitName): "100"}
		if p := l.w.volume(s.Primary()); p != nil && p.config.values != nil {
			c.values, c.record = p.config.values, p.config.record
		}
	}
	plan := confsync.Merge(c.record, confsync.Input{
		Cluster: confsync.ClusterFor(s, l.vol.inc), Node: l.vol.inc, Name: l.n.name, ID: l.w.nextUID(), Found: c.values, Reloaded: true,
		Check: func(_ cluster.ConfigValues, edits cluster.ConfigEdits) error {
			if slices.ContainsFunc(slices.Collect(maps.Values(edits)), func(v *string) bool { return v != nil && *v == badValue }) {
				return errors.New("invalid value")
			}
			return nil
		},
	})
	c.values, c.record = c.values.With(plan.TakeBack).With(plan.Write), &plan.Record
	l.w.checkConfigVersions(s)
	if l.pg == nil {
		return
	}
	limit := *c.values.Setting(limitName)
	started := l.config.pgGen != l.pgGen
	if started {
		l.config.pgGen, l.config.limit = l.pgGen, limit
	}
	status := cluster.ConfigStatus{Version: plan.Record.Version, Unsent: plan.Record.Proposal != nil}
	if limit != l.config.limit {
		status.Pending, status.Lowers = []string{limitName}, l.pg.rw
	}
	if started || fmt.Sprint(status) != fmt.Sprint(l.config.status) {
		l.config.status = status
		l.post(agent.ConfigSeen{Status: &status})
	}
}

// checkConfigVersions checks that no version has a refused value, a standby's own, or an older one than the version before.
func (w *World) checkConfigVersions(s *cluster.State) {
	newest := map[cluster.ConfigKey]int{}
	for i, v := range s.ConfigVersions {
		for _, k := range slices.Sorted(maps.Keys(v.Values)) {
			n, err := strconv.Atoi(v.Values[k])
			if i > 0 && v.Values[k] != s.ConfigVersions[i-1].Values[k] && (err != nil || n < newest[k]) {
				w.check.fail("21.3", "version %d of the configuration has %s = %s, after %d", v.Version, k, v.Values[k], newest[k])
			}
			newest[k] = max(n, newest[k])
		}
	}
}

// configDifference returns where a node's files are not the cluster's with its own values, or "".
func (w *World) configDifference(s *cluster.State) string {
	if s.Restarting() {
		return "a rolling restart is in progress"
	}
	for _, n := range w.nodes {
		if !w.hasConfig() || n.witness || n.nonMember {
			continue
		}
		c := n.vol.config
		if c.record == nil || c.record.Version == 0 || c.record.Version != s.Config().Version || c.record.Proposal != nil {
			return string(n.name) + " does not have the cluster's configuration"
		}
		want := s.Config().Values.With(nil)
		maps.Copy(want, c.own)
		for _, name := range want.EditsTo(c.values).Names() {
			return fmt.Sprintf("%s differs in %s: it has %v, the cluster %v, and its own are %v", n.name, name, c.values, s.Config().Values, c.own)
		}
	}
	return ""
}
