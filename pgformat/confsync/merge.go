// SPDX-License-Identifier: Apache-2.0

package confsync

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// Users configure a cluster as they would one server, by editing files or with ALTER SYSTEM, and expect every node to
// follow. So raft holds numbered versions of the configuration, and each node merges three sets of keys, where a key is
// one setting in one file, or all of pg_hba.conf or pg_ident.conf: the files as they are (Input.Found), the node's
// record of the last merge (Record), and the cluster's current version. The steps are (PROTOCOL 21.2 to 21.4):
//
//  1. takeEdits: where the files differ from the record, somebody has made an edit, and Postgres checks it. A bad
//     setting is taken back. A good edit is meant for the cluster if it was made on the primary. Otherwise the key
//     becomes the node's own, which no version overwrites.
//  2. follow: what the cluster has changed goes into the files. If Postgres refuses such a value on this node, the key
//     is held: it keeps its former value here, and the status says why.
//  3. propose: the primary's edits are proposed to raft as the next version.
//
// A mounted file, or any other that is not a plain file in the data directory, takes no part.

// Record is what a node remembers about its files. A key in which Seen differs from Base is the node's own.
type Record struct {
	Node    cluster.Incarnation  `json:"node"`              // a record of another node came with a clone
	Primary bool                 `json:"primary,omitempty"` // edits found next were made on the primary
	Version uint64               `json:"version"`
	Base    cluster.ConfigValues `json:"base"`              // the cluster's configuration at Version
	Seen    cluster.ConfigValues `json:"seen"`              // the files, without edits that do not count yet
	Mounted []cluster.ConfigFile `json:"mounted,omitempty"` // files that took no part

	Unsent   []cluster.ConfigKey   `json:"unsent,omitempty"` // edited on the primary, and not replicated yet; sorted
	Proposal *cluster.ChangeConfig `json:"proposal,omitempty"`

	Held    map[cluster.ConfigKey]string `json:"held,omitempty"`    // why the cluster's value is not used
	Refused string                       `json:"refused,omitempty"` // the last edit that was taken back, and why
	Started cluster.ConfigValues         `json:"started,omitempty"` // the settings with which Postgres last started

	Writing cluster.ConfigEdits `json:"writing,omitempty"` // may not have reached the files yet
}

// Cluster is what the replicated state means for one node's files.
type Cluster struct {
	Primary        bool // its edits change the cluster
	OwnIncludes    bool // files that the rules include are not replicated yet
	First, Current cluster.ConfigVersion
}

// ClusterFor derives that from the state.
func ClusterFor(s *cluster.State, self cluster.Incarnation) Cluster {
	// Level is the feature level of the cluster, which keeps a feature off while a member may be too old for it.
	c := Cluster{Primary: s.Level >= cluster.LevelConfig && s.Phase == cluster.PhasePromoted && s.Primary() == self, Current: s.Config()}
	c.OwnIncludes = s.Level < cluster.LevelRuleFiles
	if len(s.ConfigVersions) > 0 {
		c.First = s.ConfigVersions[0]
	}
	return c
}

// ErrUnchecked means that Postgres could not be asked. It says nothing about the configuration.
var ErrUnchecked = errors.New("the configuration could not be checked")

// Input is all that Merge needs beside the record.
type Input struct {
	Cluster
	Node cluster.Incarnation
	Name cluster.NodeName
	ID   uint64 // for a new proposal

	Found    cluster.ConfigValues         // the files now
	Mounted  []cluster.ConfigFile         // are neither read nor written
	Reloaded bool                         // Postgres has read the files since their last change, or is about to start
	Retry    bool                         // try the values that were held back again
	Drop     func(cluster.ConfigKey) bool // own values that an operator gives up; may be nil

	// Check asks Postgres about base with the edits, which are all settings or one whole file.
	Check func(base cluster.ConfigValues, edits cluster.ConfigEdits) error
}

// Plan is the result of Merge. Record must be durable before the files are written.
type Plan struct {
	Record   Record
	TakeBack cluster.ConfigEdits // restores what refused edits replaced; before Write
	Write    cluster.ConfigEdits
	Reload   bool
	Again    bool // Postgres could not be asked about some edits
}

type merger struct {
	in   Input
	wins []cluster.ConfigKey // unsent edits of the present primary, which no change by the cluster overwrites
	Plan
}

// Merge decides what becomes of edits in the files, and what to write for a new version of the cluster's configuration.
// old is nil if the node has no record.
func Merge(old *Record, in Input) Plan {
	m := &merger{in: in, TakeBack: cluster.ConfigEdits{}, Write: cluster.ConfigEdits{}}
	copied := m.begin(old)
	m.takeEdits()
	m.follow(copied)
	m.propose()
	r := &m.Record
	// Edits that could not be checked are found again by the next merge, and must then still count as a primary's.
	r.Primary = in.Primary || (r.Primary && m.Again)
	m.Reload = m.Reload || len(m.TakeBack)+len(m.Write) > 0
	if len(r.Held) == 0 {
		r.Held = nil
	}
	return m.Plan
}

// begin makes the record this node's. It returns the files whose content is not this node's own: those of a clone, and
// those that a mount has hidden until now.
func (m *merger) begin(old *Record) (copied []cluster.ConfigFile) {
	r := &m.Record
	if old == nil || old.Node != m.in.Node {
		*r = Record{Node: m.in.Node, Seen: m.in.Found.With(nil)}
		if old != nil && m.in.Current.Version > 0 {
			copied, r.Started = allFiles, old.Started
		}
	} else {
		*r = *old
		r.Seen, r.Unsent, r.Writing = old.Seen.With(nil), slices.Clone(old.Unsent), nil
		copied = old.Mounted
	}
	r.Held = map[cluster.ConfigKey]string{}
	if old != nil && old.Node == m.in.Node {
		maps.Copy(r.Held, old.Held)
	}
	r.Mounted = m.in.Mounted
	copied = slices.DeleteFunc(slices.Clone(copied), m.mounted)
	// Whatever those files hold counts as seen, so that takeEdits finds no edit in them. follow then overwrites them.
	r.Seen = r.Seen.With(only(r.Seen.EditsTo(m.in.Found), func(k cluster.ConfigKey) bool { return slices.Contains(copied, k.File()) }))
	if r.Version == 0 && m.in.Current.Version > 0 { // where its files differ from the first version, they stay its own (21.4)
		r.Version, r.Base, r.Proposal = m.in.First.Version, m.in.First.Values, nil
	}
	return copied
}

var allFiles = []cluster.ConfigFile{cluster.FileConf, cluster.FileAuto, cluster.FileHBA, cluster.FileIdent}

func (m *merger) mounted(f cluster.ConfigFile) bool { return slices.Contains(m.in.Mounted, f) }

// only returns the edits whose keys pass keep. An edit is a key's next value, or nil for its removal. a.EditsTo(b)
// gives the edits that turn a into b, and a.With(edits) a copy of a with them applied.
func only(edits cluster.ConfigEdits, keep func(cluster.ConfigKey) bool) cluster.ConfigEdits {
	out := maps.Clone(edits)
	maps.DeleteFunc(out, func(k cluster.ConfigKey, _ *string) bool { return !keep(k) })
	return out
}

// takeEdits decides about the edits that were made in the files (PROTOCOL 21.2, 21.3).
func (m *merger) takeEdits() {
	r := &m.Record
	primary := m.in.Primary || r.Primary
	edits := only(r.Seen.EditsTo(m.in.Found), func(k cluster.ConfigKey) bool {
		return !m.mounted(k.File()) && (k.IsSetting() || m.in.Found.Get(k) != nil) // a missing file is no edit
	})
	if m.in.Primary && r.Primary {
		m.wins = slices.Clone(r.Unsent)
	}
	// As on a single server, an edited file has no effect before a reload. ALTER SYSTEM is replicated at once.
	if primary && !m.in.Reloaded {
		edits = only(edits, func(k cluster.ConfigKey) bool { return k.File() == cluster.FileAuto })
	}
	v := m.check(edits)
	m.Again = v.unchecked
	for k, value := range v.good {
		delete(r.Held, k)
		switch {
		case primary:
			r.Unsent, m.Reload = append(r.Unsent, k), true
			if m.in.Primary {
				m.wins = append(m.wins, k)
			}
		case value == nil && k.File() == cluster.FileAuto && r.Base.Get(k) != nil: // ALTER SYSTEM RESET returns to the cluster's value
			v.good[k], m.Write[k] = r.Base.Get(k), r.Base.Get(k)
		}
		r.corrected(k)
	}
	r.Seen = r.Seen.With(v.good)
	for _, k := range slices.Sorted(maps.Keys(v.bad)) {
		// Until the reload, further edits may complete a change: a certificate and its key take two ALTER SYSTEM. Invalid
		// rules have a fallback of their own.
		if k.IsSetting() && (m.in.Reloaded || (k.File() == cluster.FileAuto && !strings.HasPrefix(k.Name(), "ssl"))) {
			m.TakeBack[k], r.Refused = r.Seen.Get(k), k.Name()+": "+v.bad[k]
		}
	}
}

// corrected ends the report of a refused edit when its setting gets another value.
func (r *Record) corrected(k cluster.ConfigKey) {
	if strings.HasPrefix(r.Refused, k.Name()+":") {
		r.Refused = ""
	}
}

// verdict is what Postgres says about edits. Those in neither map could not be judged.
type verdict struct {
	good      cluster.ConfigEdits
	bad       map[cluster.ConfigKey]string
	unchecked bool
}

// check asks about the settings together, and about each whole file.
func (m *merger) check(edits cluster.ConfigEdits) verdict {
	v := verdict{good: cluster.ConfigEdits{}, bad: map[cluster.ConfigKey]string{}}
	for _, k := range slices.Sorted(maps.Keys(edits)) {
		if !k.IsSetting() {
			v.add(k, edits[k], m.in.Check(m.Record.Seen, cluster.ConfigEdits{k: edits[k]}))
		}
	}
	settings := only(edits, cluster.ConfigKey.IsSetting)
	if len(settings) == 0 {
		return v
	}
	switch err := m.in.Check(m.Record.Seen, settings); {
	case err == nil:
		maps.Copy(v.good, settings)
	case errors.Is(err, ErrUnchecked):
		v.unchecked = true
	case m.in.Check(m.Record.Seen, nil) == nil: // otherwise something else is broken
		m.findCulprits(&v, settings)
	}
	return v
}

// findCulprits checks edits one by one, so that one mistake does not undo the others. It goes round again while that
// helps, since one setting may need another.
func (m *merger) findCulprits(v *verdict, edits cluster.ConfigEdits) {
	accepted := cluster.ConfigEdits{}
	for before := -1; before < len(accepted); {
		before = len(accepted)
		for _, k := range slices.Sorted(maps.Keys(edits)) {
			if _, done := accepted[k]; done {
				continue
			}
			with := maps.Clone(accepted)
			with[k] = edits[k]
			err := m.in.Check(m.Record.Seen, with)
			v.add(k, edits[k], err)
			if err == nil {
				accepted = with
			}
		}
	}
}

func (v *verdict) add(k cluster.ConfigKey, value *string, err error) {
	delete(v.bad, k)
	switch {
	case err == nil:
		v.good[k] = value
	case errors.Is(err, ErrUnchecked):
		v.unchecked = true
	default:
		v.bad[k] = err.Error()
	}
}

// follow brings the cluster's current version into the files, except where the node has its own value (PROTOCOL 21.3).
func (m *merger) follow(copied []cluster.ConfigFile) {
	r, now := &m.Record, m.in.Current
	edits := only(r.Seen.EditsTo(now.Values), func(k cluster.ConfigKey) bool {
		return now.Version > 0 && !m.mounted(k.File()) && replaces(now.Values, k) && m.follows(k, copied)
	})
	v := m.check(edits)
	// A key stays held until it is tried again, its file is mounted, or it has the cluster's value after all.
	for k := range r.Held {
		if _, tried := edits[k]; tried || m.mounted(k.File()) || cluster.SameValue(k, r.Seen.Get(k), now.Values.Get(k)) {
			delete(r.Held, k)
		}
	}
	for k, why := range v.bad {
		r.Held[k] = why
		delete(edits, k) // the rest is written even if it could not be checked: another node has checked it
	}
	for k, value := range edits {
		m.Write[k] = value
		r.corrected(k)
	}
	r.Seen = r.Seen.With(edits)
	r.Unsent = slices.DeleteFunc(r.Unsent, func(k cluster.ConfigKey) bool { _, superseded := edits[k]; return superseded })
	if r.Version != now.Version {
		r.Version, r.Proposal = now.Version, nil
	}
	r.Base = now.Values // in a standby cluster, the source changes them within a version
}

// follows reports whether a key that differs from the cluster's current version gets the cluster's value.
//
// addsSources holds if the cluster has stored a rule file without the files that it includes, as older releases did,
// and this node's value differs only by having them. hasSources tells whether a value has such files.
func (m *merger) follows(k cluster.ConfigKey, copied []cluster.ConfigFile) bool {
	r, now := &m.Record, m.in.Current.Values.Get(k)
	changed := !equal(r.Base.Get(k), now)
	_, held := r.Held[k]
	switch {
	case slices.Contains(copied, k.File()), m.in.Drop != nil && m.in.Drop(k):
		return true
	case slices.Contains(r.Unsent, k): // a later change supersedes the edit of a former primary
		return changed && !slices.Contains(m.wins, k) && (r.Proposal == nil || !proposes(r.Proposal, k, now))
	case held:
		return changed || m.in.Retry
	case addsSources(k, r.Base.Get(k), r.Seen.Get(k)): // included files that differ from the primary's stay its own, as in 21.4
		return changed && !hasSources(now)
	}
	// A key that differs from the recorded version is the node's own, and stays.
	return changed && cluster.SameValue(k, r.Seen.Get(k), r.Base.Get(k))
}

func equal(a, b *string) bool { return a == b || (a != nil && b != nil && *a == *b) }

func proposes(c *cluster.ChangeConfig, k cluster.ConfigKey, value *string) bool {
	proposed, ok := c.Edits[k]
	return ok && equal(proposed, value)
}

// replaces reports whether the cluster's configuration has a say about a key. It has none about a file that was mounted
// on the node that made the first version.
func replaces(values cluster.ConfigValues, k cluster.ConfigKey) bool {
	for other := range values {
		if other.File() == k.File() {
			return true
		}
	}
	return k.File() == cluster.FileAuto
}

// Adopt returns the edits that make files a copy of a configuration.
func Adopt(found, values cluster.ConfigValues, mounted []cluster.ConfigFile) cluster.ConfigEdits {
	return only(found.EditsTo(values), func(k cluster.ConfigKey) bool { return !slices.Contains(mounted, k.File()) && replaces(values, k) })
}

// propose makes the next proposal. One that is out stays as it is until the version changes: raft may still apply it.
func (m *merger) propose() {
	r := &m.Record
	// Older releases stored rules without the files that they include. The primary adds those files (PROTOCOL 21.9).
	for k, value := range r.Seen {
		if m.in.Primary && addsSources(k, r.Base.Get(k), &value) {
			r.Unsent = append(r.Unsent, k)
		}
	}
	slices.Sort(r.Unsent)
	r.Unsent = slices.Compact(r.Unsent)
	if r.Proposal != nil {
		return
	}
	edits := only(r.Base.EditsTo(r.Seen), func(k cluster.ConfigKey) bool {
		return !m.mounted(k.File()) && (r.Version == 0 || slices.Contains(r.Unsent, k))
	})
	how := describeEdits(edits)
	switch {
	case r.Version == 0 && !m.in.Primary:
		r.Unsent = nil
		return
	case r.Version == 0:
		how = "the first version, from the primary's files"
	case len(edits) == 0:
		r.Unsent = nil
		return
	}
	r.Proposal = &cluster.ChangeConfig{From: r.Version, ID: m.in.ID, By: m.in.Name, How: how, Edits: edits}
}

func describeEdits(edits cluster.ConfigEdits) string {
	var parts []string
	for k := range edits {
		if k.File() == cluster.FileAuto {
			parts = append(parts, "ALTER SYSTEM")
		} else {
			parts = append(parts, "edit of "+string(k.File()))
		}
	}
	slices.Sort(parts)
	return strings.Join(slices.Compact(parts), ", ")
}

// TakenBack is the record after the edits of a Fallback, which return to settings that have worked (PROTOCOL 21.6). A
// key that had the cluster's value is held, and any other is reported as a refused edit.
func (r *Record) TakenBack(edits cluster.ConfigEdits, why string) Record {
	n := *r
	n.Seen, n.Held = r.Seen.With(only(edits, isReplicatedSetting)), map[cluster.ConfigKey]string{}
	maps.Copy(n.Held, r.Held)
	own := cluster.ConfigEdits{}
	for k := range edits {
		if r.Version > 0 && isReplicatedSetting(k) && equal(r.Seen.Get(k), r.Base.Get(k)) {
			n.Held[k] = why
		} else {
			own[k] = nil
		}
	}
	if len(own) > 0 {
		n.Refused = strings.Join(own.Names(), ", ") + ": " + why
	}
	return n
}

// Settings returns the settings in the files, without the whole files.
func (r *Record) Settings() cluster.ConfigValues {
	settings := r.Seen.With(nil)
	maps.DeleteFunc(settings, func(k cluster.ConfigKey, _ string) bool { return !k.IsSetting() })
	return settings
}
