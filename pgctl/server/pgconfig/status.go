// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/textfile"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// This file reports how a node's configuration relates to the cluster's, for the operator and for rolling restarts:
// where each value comes from, which values are the node's own because they differ from the cluster's, and which wait
// for a restart. It combines the files, pg_settings, and the record, in which the node remembers the cluster's version
// that it has last merged (Base) and the values of it that Postgres refused here (Held).
//
// Limits are max_connections and the other settings that a standby needs at least as high as its primary. pgquorum
// raises them by itself, so pending_restart says nothing of them, and they are compared with pg_control instead.

// runningSettings is what the running Postgres has reported of its settings. It is guarded by configSync.mu.
type runningSettings struct {
	major    int
	alone    bool // in place, so no limit is raised for standbys
	server   Postmaster
	recovery bool
	pending  map[string]string // the values in effect of the settings that wait for a restart
	fromFile map[string]bool   // which of those came from a file
	limits   map[string]int    // in effect
	required map[string]int    // by pg_control, in recovery

	checked  bool            // Postgres has accepted the files, by a start or a check
	ownLines []confsync.Line // of mounted files, at the last check
}

// configLoadTime returns when Postgres last read its files, as it prints that and as a time.
func (m *Manager) configLoadTime(ctx context.Context) (string, time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	out, err := m.server.Query(ctx, "SELECT (extract(epoch FROM pg_conf_load_time()) * 1000000)::bigint")
	if err != nil {
		return "", time.Time{}, fmt.Errorf("read the time of the last reload: %w", err)
	}
	return out[0][0], time.UnixMicro(int64(parseUint(out[0][0]))), nil
}

// reloadAndWait reloads Postgres, and waits until our session has read the files.
func (m *Manager) reloadAndWait(ctx context.Context) error {
	before, _, err := m.configLoadTime(ctx)
	if reloadErr := m.Reload(); err != nil || reloadErr != nil {
		return cmp.Or(reloadErr, err)
	}
	ctx, cancel := context.WithTimeout(ctx, configRetry)
	defer cancel()
	return poll.Until(ctx, 10*time.Millisecond, func() (bool, error) {
		now, _, err := m.configLoadTime(ctx)
		return now != before || m.rejectsFiles(ctx), err
	})
}

// rejectsFiles reports whether a reload would apply nothing, as with a syntax error or an unknown name.
func (m *Manager) rejectsFiles(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	out, err := m.server.Query(ctx, "SELECT NOT EXISTS (SELECT FROM pg_file_settings WHERE applied)")
	return err == nil && out[0][0] == "t"
}

// runningSettingsStale reports whether what waits for a restart may have changed, although the files have not.
func (m *Manager) runningSettingsStale(s Postmaster) bool {
	r := &m.config.running
	if r.server != s {
		return true
	}
	if !r.recovery || m.config.status == nil || len(m.config.status.Limits) == 0 {
		return false
	}
	c, err := wal.ReadControl(m.DataDir)
	return err == nil && !maps.Equal(c.Limits, r.required)
}

func (m *Manager) readRunningSettings(ctx context.Context, s Postmaster) error {
	ctx, cancel := context.WithTimeout(ctx, configRetry)
	defer cancel()
	c, err := wal.ReadControl(m.DataDir)
	if err != nil {
		return err
	}
	out, err := m.server.Query(ctx, `SELECT lower(name), current_setting(name), pending_restart AND source NOT IN ('command line', 'override'),
		source = 'configuration file' FROM pg_settings WHERE pending_restart OR name LIKE 'max%'`)
	if err != nil {
		return fmt.Errorf("read the settings: %w", err)
	}
	r := &m.config.running
	r.server, r.pending, r.fromFile, r.limits, r.required = s, map[string]string{}, map[string]bool{}, map[string]int{}, c.Limits
	r.major, r.alone = s.Major, m.InPlace != nil
	// The elected node reports as the primary: nothing else would make it look again after its promotion.
	r.recovery = fsinfo.HasEntry(m.dataFile("standby.signal")) && !m.config.cluster.Load().Primary
	for _, f := range out {
		if _, isLimit := c.Limits[f[0]]; isLimit {
			r.limits[f[0]] = int(parseUint(f[1]))
		} else if f[2] == "t" {
			r.pending[f[0]], r.fromFile[f[0]] = f[1], f[3] == "t"
		}
	}
	return nil
}

// describeSettings lists the settings that are set anywhere or wait for a restart, each with its source. A later source
// overrides an earlier one, as in Postgres.
func (m *Manager) describeSettings(files *confsync.Files) map[string]cluster.NodeSetting {
	all, base, running := map[string]cluster.NodeSetting{}, m.config.record.Base, &m.config.running
	set := func(name, value string, source cluster.ConfigSource) {
		all[name] = cluster.NodeSetting{Name: name, Value: confsync.ToText(value), Source: source}
	}
	for _, file := range []cluster.ConfigFile{cluster.FileConf, cluster.FileAuto} {
		lines, _ := files.Lines(file) // ConfigStatus.Invalid reports that
		for _, l := range lines {
			if !l.Invalid && !l.Directive && !guc.IsManaged(l.Name) {
				set(l.Name, l.Value, sourceOf(file, l, base))
			}
		}
	}
	for _, s := range m.Args.Settings {
		set(s.Name, s.Value, cluster.SourceCommandLine)
	}
	user := map[string]string{}
	for name, s := range all {
		user[name] = s.Value
	}
	// Tuned values are pgquorum's defaults for the container's size. Corrections override values with which a cluster
	// cannot work.
	for _, s := range conf.TunedFor(m.tuned(), user) {
		if from := all[s.Name].Source; from != cluster.SourceCommandLine && from != cluster.SourceClusterAuto && from != cluster.SourceNodeAuto {
			set(s.Name, s.Value, cluster.SourceTuned)
		}
	}
	for _, c := range m.corrections(user) {
		set(c.Name, c.Value, cluster.SourceManaged)
	}
	for name, now := range running.pending {
		// Postgres also flags a setting that is overridden, and keeps the flag of one that was added and removed again.
		s := cmp.Or(all[name], cluster.NodeSetting{Name: name, Source: cluster.SourceDefault})
		if s.Source != cluster.SourceCommandLine && s.Source != cluster.SourceManaged && (s.Source != cluster.SourceDefault || running.fromFile[name]) {
			s.Pending, s.InEffect = true, now
			all[name] = s
		}
	}
	running.describeLimits(all)
	return all
}

func sourceOf(file cluster.ConfigFile, l confsync.Line, base cluster.ConfigValues) cluster.ConfigSource {
	value, ofCluster := base[file.Key(l.Name)]
	ofCluster = ofCluster && value == confsync.ToText(l.Value)
	switch {
	case !l.Shared:
		return cluster.SourceMounted
	case file == cluster.FileAuto && ofCluster:
		return cluster.SourceClusterAuto
	case file == cluster.FileAuto:
		return cluster.SourceNodeAuto
	case ofCluster:
		return cluster.SourceClusterFile
	}
	return cluster.SourceNodeFile
}

// describeLimits adds the limits that are not in effect as they are set. A standby's cannot go below those of its
// primary (PROTOCOL 12.3), which Postgres does not show.
func (r *runningSettings) describeLimits(all map[string]cluster.NodeSetting) {
	for name, now := range r.limits {
		s := cmp.Or(all[name], cluster.NodeSetting{Name: name, Source: cluster.SourceDefault})
		next := r.wantedLimit(s)
		if now == next {
			continue
		}
		if r.recovery {
			next = max(next, r.required[name])
		}
		s.Pending, s.InEffect = now != next, strconv.Itoa(now)
		all[name] = s
	}
}

// wantedLimit is the value that a limit would have on a primary after a restart. The managed file raises one that is
// too low for a cluster, but the command line and ALTER SYSTEM override that file.
func (r *runningSettings) wantedLimit(s cluster.NodeSetting) int {
	overridesManaged := s.Source == cluster.SourceCommandLine || s.Source == cluster.SourceClusterAuto || s.Source == cluster.SourceNodeAuto
	if n, ok := guc.Int(s.Value); ok && overridesManaged {
		return n
	}
	if r.alone {
		return conf.LimitAlone(r.major, s.Name, s.Value)
	}
	return conf.LimitOn(r.major, s.Name, s.Value)
}

// ownMax bounds ConfigStatus.Own, which is sent ten times a second. The rest is one entry.
const ownMax = 40

// updateConfigStatus makes the status from the record, the files and what Postgres has reported.
func (m *Manager) updateConfigStatus() {
	c := &m.config
	r := &c.record
	if r.Version == 0 {
		c.status = nil
		return
	}
	files := m.configFiles()
	settings := m.describeSettings(files)
	// Proposal is an edit that is not replicated yet, and Refused the last one that was taken back.
	s := &cluster.ConfigStatus{Version: r.Version, Unsent: r.Proposal != nil, Refused: r.Refused, Invalid: m.lastGood().describeInvalid(c.invalid), Own: ownValues(settings, r.Base)}
	for _, file := range ruleFiles {
		rules := m.lastGood().rules(file, m.UserSettings)
		text := rules.inForce
		// OwnIncludes means that included files are not replicated yet. given is the text without them, and inForce
		// with.
		if files.OwnIncludes { // as the older nodes report it
			text = textfile.Decode(rules.given)
		}
		if shown := cluster.ShownFile(confsync.ToText(text)); shown != cluster.ShownFile(r.Base[file.Key("")]) {
			s.Own[string(file)] = shown
		}
	}
	for _, k := range slices.Sorted(maps.Keys(r.Held)) {
		s.Held, s.HeldWhy = append(s.Held, k.Name()), r.Held[k]
	}
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if settings[name].Pending {
			s.Pending = append(s.Pending, name)
		}
	}
	s.Limits, s.Primary = map[string]int{}, !c.running.recovery
	// A primary reports all its limits, and a standby those that are higher than it wants. A switchover cannot lower
	// the primary's, because the standby has needed them to follow. So the status says when it has to restart in place.
	for name, now := range c.running.limits {
		raised := settings[name].InEffect != "" && c.running.wantedLimit(settings[name]) < now
		if raised || !c.running.recovery {
			s.Limits[name] = now
		}
		s.Lowers = s.Lowers || (raised && !c.running.recovery)
	}
	c.status = s
}

// ownValues are the settings in ConfigStatus.Own: those that differ from base, with "" for one that is not set here. A
// value that may be a secret appears as a checksum.
func ownValues(settings map[string]cluster.NodeSetting, base cluster.ConfigValues) map[string]string {
	own := map[string]string{}
	for k := range base {
		if name := k.Name(); k.IsSetting() && !confsync.IsDirective(name) && cmp.Or(settings[name].Source, cluster.SourceDefault) == cluster.SourceDefault {
			own[name] = ""
		}
	}
	for name, s := range settings {
		if was := base.Setting(name); guc.IsReplicated(name) && s.Source != cluster.SourceDefault && (was == nil || *was != s.Value) {
			own[name] = cluster.ShownValue(s.Value, guc.IsPublic(name, s.Value))
		}
	}
	if names := slices.Sorted(maps.Keys(own)); len(names) > ownMax {
		var rest []string
		for _, name := range names[ownMax:] {
			rest = append(rest, name+"="+own[name])
			delete(own, name)
		}
		own["other settings"] = cluster.ShownValue(strings.Join(rest, "\n"), false)
	}
	return own
}

// Describe returns this node's configuration, with values.
func (m *Manager) Describe() cluster.NodeConfig {
	c := &m.config
	c.mu.Lock()
	defer c.mu.Unlock()
	files := m.configFiles()
	ruleTexts := files.Copy()
	ruleTexts.Source = m.ruleSource
	describe := func(file cluster.ConfigFile) cluster.NodeFile {
		text, _ := ruleTexts.Text(file) // no file, no rules
		f := cluster.NodeFile{Path: files.Paths[file], Source: cluster.SourceNodeFile, Rules: append([]string{}, cluster.ConfigRules(text)...)}
		if rules := cluster.ConfigRules(confsync.ToText(m.lastGood().rules(file, m.UserSettings).inForce)); !slices.Equal(rules, f.Rules) {
			f.InForce = append([]string{}, rules...)
		}
		if !files.Shared(f.Path) {
			f.Source = cluster.SourceMounted
		} else if cluster.SameValue(file.Key(""), &text, c.record.Base.Get(file.Key(""))) {
			f.Source = cluster.SourceClusterFile
		}
		return f
	}
	return cluster.NodeConfig{
		Node: m.Node, Version: c.record.Version, HBA: describe(cluster.FileHBA), Ident: describe(cluster.FileIdent),
		Settings: slices.SortedFunc(maps.Values(m.describeSettings(files)), func(a, b cluster.NodeSetting) int { return cmp.Compare(a.Name, b.Name) }),
	}
}
