// SPDX-License-Identifier: Apache-2.0

package confsync

import (
	"maps"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// One bad setting can keep Postgres from starting, or every client from logging in. So each node stores the last good
// settings: those with which Postgres has run and taken a login. This file defines that snapshot, and computes the
// steps back to it, so that as few of the user's changes as possible are given up. The caller tries them in order.
//
// Only files in the data directory are edited. If the mistake is elsewhere, as in a mounted file, one file with all
// the last good values stands in for postgresql.conf (PROTOCOL 21.6.a).

// The files in a data directory that hold the last good versions.
const (
	GoodHBAFile      = "pgquorum.hba"
	GoodIdentFile    = "pgquorum.ident"
	GoodSettingsFile = "pgquorum.settings"
)

// Settings is a version of all that a node's settings files hold, replicated or not (PROTOCOL 21.6).
type Settings struct {
	Shared cluster.ConfigValues `json:"shared"` // the lines that pgquorum can edit
	Conf   cluster.ConfigValues `json:"conf"`   // what results from postgresql.conf, with mounted files

	Text   string `json:"-"` // all lines: it changes with any edit that has an effect
	Broken bool   `json:"-"` // a line or a file cannot be read
}

// Settings reads the settings files.
func (f *Files) Settings() Settings {
	s := Settings{Shared: cluster.ConfigValues{}, Conf: cluster.ConfigValues{}}
	var text strings.Builder
	for _, file := range []cluster.ConfigFile{cluster.FileConf, cluster.FileAuto} {
		lines, err := f.Lines(file)
		s.Broken = s.Broken || (err != nil && f.Paths[file] != "")
		for _, l := range lines {
			text.WriteString(l.Text + "\n")
			s.Broken = s.Broken || l.Invalid || l.Missing != nil
			k := file.Key(ToText(l.Name))
			if l.Shared && !l.Invalid {
				s.Shared[k] = ToText(l.Value)
			}
			if file == cluster.FileConf && !l.Invalid && !l.Directive {
				s.Conf[k] = ToText(l.Value)
			}
		}
	}
	s.Text = text.String()
	return s
}

// Same reports whether both have the same values.
func (s Settings) Same(o Settings) bool {
	return maps.Equal(s.Shared, o.Shared) && maps.Equal(s.Conf, o.Conf)
}

// InEffect returns the settings of a server that has reloaded s. A reload proves nothing about those that need a
// restart, so they keep their values from started. What ALTER SYSTEM has set against the needs of failover is left out.
//
// Here and below, a.EditsTo(b) gives the edits that turn a into b, only() filters them by key, and With applies them.
func (s Settings) InEffect(started Settings, needsRestart func(name string) bool) Settings {
	pending := func(k cluster.ConfigKey) bool { return needsRestart(k.Name()) }
	shared := s.Shared.With(only(s.Shared.EditsTo(started.Shared), pending))
	maps.DeleteFunc(shared, func(k cluster.ConfigKey, value string) bool { // no fallback may bring back an override (PROTOCOL 12.1)
		return k.File() == cluster.FileAuto && (guc.IsManaged(k.Name()) || guc.BlocksReplication(k.Name(), value))
	})
	return Settings{Shared: shared, Conf: s.Conf.With(only(s.Conf.EditsTo(started.Conf), pending))}
}

// WithReplicated returns s with other values of the replicated settings.
func (s Settings) WithReplicated(values cluster.ConfigValues) Settings {
	return Settings{Shared: s.Shared.With(only(s.Shared.EditsTo(values), isReplicatedSetting)), Conf: s.Conf}
}

// UnreplicatedEditsTo returns the edits that restore those settings of good which Merge does not see.
func (s Settings) UnreplicatedEditsTo(good Settings) cluster.ConfigEdits {
	return only(s.Shared.EditsTo(good.Shared), func(k cluster.ConfigKey) bool { return !isReplicatedSetting(k) })
}

func isReplicatedSetting(k cluster.ConfigKey) bool {
	return k.IsSetting() && guc.IsReplicated(k.Name())
}

// ConfText is a postgresql.conf that needs no other file.
func (s Settings) ConfText() string {
	var b strings.Builder
	for _, k := range slices.Sorted(maps.Keys(s.Conf)) {
		b.WriteString(conf.Line(FromText(k.Name()), FromText(s.Conf[k])))
	}
	return b.String()
}

// Fallback is one way back towards the last good settings.
type Fallback struct {
	Edits      cluster.ConfigEdits
	Substitute bool // the last good postgresql.conf stands in for the user's, which cannot be edited
}

// maxSuspects bounds the settings that are tried one by one: each costs a start.
const maxSuspects = 4

// Fallbacks lists what to try if Postgres fails with s, beginning with what gives up least. likely are the settings that
// can cause such a failure.
func (s Settings) Fallbacks(good Settings, mounted []cluster.ConfigFile, likely func(name string) bool) (steps []Fallback) {
	add := func(edits cluster.ConfigEdits, substitute bool) {
		if (len(edits) > 0 || substitute) && !slices.ContainsFunc(steps, func(f Fallback) bool {
			return f.Substitute == substitute && slices.Equal(f.Edits.Names(), edits.Names())
		}) {
			steps = append(steps, Fallback{edits, substitute})
		}
	}
	all := only(s.Shared.EditsTo(good.Shared), func(k cluster.ConfigKey) bool { return !slices.Contains(mounted, k.File()) })
	suspects := only(all, func(k cluster.ConfigKey) bool { return likely(k.Name()) })
	if names := suspects.Names(); len(names) <= maxSuspects {
		for _, name := range names {
			add(only(all, func(k cluster.ConfigKey) bool { return k.Name() == name }), false)
		}
	}
	add(suspects, false)
	add(all, false)
	// Postgres reads postgresql.auto.conf after the substitute too, so the last step also takes back ALTER SYSTEM.
	if s.Broken || !maps.Equal(s.Conf, good.Conf) {
		add(nil, true)
		add(only(all, func(k cluster.ConfigKey) bool { return k.File() == cluster.FileAuto }), true)
	}
	return steps
}
