// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/data/hacleanup"
	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// A standby cluster should behave like its source after a promotion, so it takes over the source's settings and
// pg_hba.conf. The pure functions in this file choose what to take, and list for operators what does not follow.
//
// A running server shows only the values in effect, and only as far as our role may read them. A value that is missing
// from one reading has therefore not always been removed. Backups have the whole files.

// sourceConfig is what a source has besides its WAL (PROTOCOL 23.8).
type sourceConfig struct {
	Values       cluster.ConfigValues `json:"values"`
	Whole        bool                 `json:"whole,omitempty"`         // the source's files have no other settings
	RulesOutside bool                 `json:"rules_outside,omitempty"` // a base backup lacks the pg_hba.conf in force
	Gaps         []string             `json:"gaps,omitempty"`          // what does not follow, for operators

	unseen func(cluster.ConfigKey) bool // whether a key that Values lacks may still be set; nil: any
	store  []byte                       // the key-value store; nil: unknown
}

var hbaKey = cluster.FileHBA.Key("")

// closedRules stand in for rules that cannot be had, since any others might be wider.
const closedRules = "# Made by pgquorum, which could not read the source's rules. Add them here.\nlocal all all trust\n"

const grantAdvice = "see docs/guides/replicate.md#settings-and-access-rules"

// machineSettings belong to the source's machines or to its HA manager. Operators set the last one just before they move.
var machineSettings = []string{
	"ssl*", "archive_*", "*_file", "*_keyfile", "*_directory", "dynamic_library_path", "extension_control_path", "unix_socket_*", "cluster_name",
	"wal_keep_size", "wal_sender_timeout", guc.ReadOnly,
}

func ofMachine(name string) bool {
	return slices.ContainsFunc(machineSettings, func(pattern string) bool { is, _ := path.Match(pattern, name); return is })
}

// handedOver returns what the other site has taken over of a demoted cluster's ALTER SYSTEM, so that a reset there follows.
func handedOver(files cluster.ConfigValues) cluster.ConfigValues {
	all := files.With(nil)
	maps.DeleteFunc(all, func(k cluster.ConfigKey, _ string) bool {
		return k.File() != cluster.FileAuto || ofMachine(k.Name()) || strings.Contains(k.Name(), ".")
	})
	return all
}

// configOfServer chooses what to take over from a server.
func configOfServer(from pgremote.Config) sourceConfig {
	c := sourceConfig{Values: cluster.ConfigValues{}, RulesOutside: from.RulesOutside, store: from.Store}
	var left, hidden []string
	for _, s := range from.Settings {
		switch {
		case s.Source == "default", s.Source == "override", s.Source == "environment variable":
		case s.Source != "configuration file" && s.Source != "command line": // such as a setting of our role
			hidden = append(hidden, strings.ToLower(s.Name))
		case !guc.IsReplicated(s.Name) || guc.BlocksReplication(s.Name, s.Value): // not a setting that the nodes may share
		case ofMachine(s.Name):
			left = append(left, s.Name)
		default:
			c.take(s)
		}
	}
	c.unseen = func(k cluster.ConfigKey) bool {
		return !k.IsSetting() || from.Settings == nil || slices.Contains(hidden, k.Name())
	}
	for file, text := range from.Rules {
		c.Values[file.Key("")] = hacleanup.Rules(text) // without what belongs to the source's HA manager
	}
	c.gap(from.Settings == nil, "settings: the source's cannot be read, so only its files from the time of the clone are here: "+grantAdvice)
	c.gap(len(left) > 0, "settings: these belong to the source's machines, and do not follow: "+strings.Join(left, ", "))
	c.gap(c.Values.Get(hbaKey) == nil, "rules: the source's pg_hba.conf cannot be read, so it may differ: "+grantAdvice)
	c.gap(len(from.Slots) > 0, "slots: these replication slots are not copied: "+strings.Join(from.Slots, ", "))
	c.gap(from.PGQuorum && from.Store == nil, "store: the source's key-value store cannot be read, so it may differ: "+grantAdvice)
	return c
}

func (c *sourceConfig) take(s pgremote.Setting) {
	file := cluster.FileConf
	if path.Base(s.File) == string(cluster.FileAuto) {
		file = cluster.FileAuto
	}
	if s.Name == "shared_preload_libraries" {
		s.Value = hacleanup.Libraries(s.Value)
	}
	c.Values[file.Key(strings.ToLower(s.Name))] = confsync.ToText(s.Value)
}

func (c *sourceConfig) gap(exists bool, text string) {
	if exists {
		c.Gaps = append(c.Gaps, text)
	}
}

// keeping adds the earlier values that the source could not show this time.
func (c sourceConfig) keeping(before cluster.ConfigValues) sourceConfig {
	all := cluster.ConfigValues{}
	for k, value := range before {
		if !c.Whole && (c.unseen == nil || c.unseen(k)) {
			all[k] = value
		}
	}
	maps.Copy(all, c.Values)
	c.Values = all
	return c
}

// edits returns what the source has changed since before, as edits of the values that were found.
func (c sourceConfig) edits(before, found cluster.ConfigValues) cluster.ConfigEdits {
	if c.Whole && len(before) == 0 {
		return confsync.Adopt(found, c.Values, nil)
	}
	all := cluster.ConfigEdits{}
	for k, value := range before.EditsTo(c.Values) {
		all[k] = value
		if value != nil && k.File() == cluster.FileConf && !c.Whole { // the clone's ALTER SYSTEM would override it
			all[cluster.FileAuto.Key(k.Name())] = nil
		}
	}
	return all
}

// differences lists where a node's configuration differs from the source. base is what the source alone would put into its
// files. The list has no values, which may be secrets.
func (c sourceConfig) differences(base, here cluster.ConfigValues) (all []string) {
	var names []string
	for _, k := range slices.Sorted(maps.Keys(c.Values)) {
		switch {
		case !k.IsSetting():
			if !slices.Equal(cluster.ConfigRules(c.Values[k]), cluster.ConfigRules(here[k])) {
				all = append(all, "rules: this node's "+string(k.File())+" differs from the source's")
			}
		case confsync.IsDirective(k.Name()):
			all = append(all, "settings: the source has "+k.Name()+", whose content does not follow")
		case !cluster.SameValue(k, c.Values.Setting(k.Name()), here.Setting(k.Name())) && !slices.Contains(names, k.Name()):
			names = append(names, k.Name())
		}
	}
	for k := range here {
		if name := k.Name(); k.IsSetting() && base != nil && guc.IsReplicated(name) && c.Values.Setting(name) == nil &&
			!cluster.SameValue(k, base.Setting(name), here.Setting(name)) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	if len(names) > 0 {
		all = append(all, "settings: this node has other values for "+strings.Join(names, ", "))
	}
	return all
}
