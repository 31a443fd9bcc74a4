// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The configuration of Postgres as a part of the replicated state. Physical replication does not carry configuration
// files, so without this a failover would silently change settings and access rules. The state keeps numbered versions,
// and each node writes the newest into its own files (PROTOCOL 21).

// ConfigFile is one of the configuration files of Postgres that the cluster replicates (PROTOCOL 21).
type ConfigFile string

// The replicated files.
const (
	FileConf  ConfigFile = "postgresql.conf"
	FileAuto  ConfigFile = "postgresql.auto.conf"
	FileHBA   ConfigFile = "pg_hba.conf"
	FileIdent ConfigFile = "pg_ident.conf"
)

// ConfigKey is the unit of replication: one setting in one file, or all of pg_hba.conf or pg_ident.conf.
type ConfigKey string

// Key is the key of a setting in this file or, if name is empty, of the whole file.
func (f ConfigFile) Key(name string) ConfigKey {
	if name == "" {
		return ConfigKey(f)
	}
	return ConfigKey(string(f) + ":" + name)
}

// File is the file that the key belongs to.
func (k ConfigKey) File() ConfigFile {
	file, _, _ := strings.Cut(string(k), ":")
	return ConfigFile(file)
}

// IsSetting reports whether the key is a setting, and not a whole file.
func (k ConfigKey) IsSetting() bool { return strings.Contains(string(k), ":") }

// Name is the name of the setting, or of the whole file.
func (k ConfigKey) Name() string { return string(k)[strings.Index(string(k), ":")+1:] }

// ConfigValues is a configuration. It is never modified once somebody else has it.
type ConfigValues map[ConfigKey]string

// ConfigEdits are changes of a configuration; nil removes a key.
type ConfigEdits map[ConfigKey]*string

// Get returns the value of a key, or nil.
func (v ConfigValues) Get(k ConfigKey) *string {
	if value, ok := v[k]; ok {
		return &value
	}
	return nil
}

// Setting returns the value that Postgres takes from these files: ALTER SYSTEM overrides postgresql.conf.
func (v ConfigValues) Setting(name string) *string {
	return cmp.Or(v.Get(FileAuto.Key(name)), v.Get(FileConf.Key(name)))
}

// With returns a copy with the edits applied.
func (v ConfigValues) With(edits ConfigEdits) ConfigValues {
	out := ConfigValues{}
	maps.Copy(out, v)
	for k, value := range edits {
		if value == nil {
			delete(out, k)
		} else {
			out[k] = *value
		}
	}
	return out
}

// EditsTo returns the edits that turn v into to.
func (v ConfigValues) EditsTo(to ConfigValues) ConfigEdits {
	edits := ConfigEdits{}
	for k := range v {
		if _, ok := to[k]; !ok {
			edits[k] = nil
		}
	}
	for k, value := range to {
		if old, ok := v[k]; !ok || old != value {
			edits[k] = &value
		}
	}
	return edits
}

// Size is the number of bytes in all keys and values.
func (v ConfigValues) Size() (n int) {
	for k, value := range v {
		n += len(k) + len(value)
	}
	return n
}

// Names lists the settings and files that the edits change, sorted.
func (e ConfigEdits) Names() []string {
	var names []string
	for k := range e {
		names = append(names, k.Name())
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// ConfigVersion is one version of the cluster's configuration.
type ConfigVersion struct {
	Version uint64       `json:"version"`
	ID      uint64       `json:"id,string"` // of the ChangeConfig that made it
	At      int64        `json:"at,omitempty"`
	By      NodeName     `json:"by"`
	How     string       `json:"how"`
	Values  ConfigValues `json:"values"`
}

// ChangeConfig makes the next version of the configuration. It is rejected unless From is the current version, so a
// proposal that was repeated or delayed changes nothing (PROTOCOL 21.1).
type ChangeConfig struct {
	From  uint64      `json:"from"`
	ID    uint64      `json:"id,string"` // random: the proposer recognises its version by it
	By    NodeName    `json:"by"`
	How   string      `json:"how"` // the command, or the kind of edit
	Edits ConfigEdits `json:"edits"`
}

// Bounds of the replicated configuration.
const (
	ConfigBytesMax     = 128 << 10 // of one version
	configVersionsMax  = 32
	configHistoryBytes = 4 * ConfigBytesMax
)

// Config is the current version of the configuration; zero: there is none yet.
func (s *State) Config() ConfigVersion {
	if len(s.ConfigVersions) == 0 {
		return ConfigVersion{}
	}
	return s.ConfigVersions[len(s.ConfigVersions)-1]
}

// ConfigAt returns a version that is still kept, or nil.
func (s *State) ConfigAt(version uint64) *ConfigVersion {
	if i := slices.IndexFunc(s.ConfigVersions, func(v ConfigVersion) bool { return v.Version == version }); i >= 0 {
		return &s.ConfigVersions[i]
	}
	return nil
}

func (s *State) applyChangeConfig(at int64, c ChangeConfig) (string, error) {
	now := s.Config()
	next := ConfigVersion{Version: now.Version + 1, ID: c.ID, At: at, By: c.By, How: c.How, Values: now.Values.With(c.Edits)}
	switch {
	case c.From != now.Version:
		return "", fmt.Errorf("it changes version %d, and version %d is current", c.From, now.Version)
	case next.Values.Size() > ConfigBytesMax:
		return "", fmt.Errorf("the configuration would have %d bytes, and at most %d are possible", next.Values.Size(), ConfigBytesMax)
	}
	all := append(slices.Clone(s.ConfigVersions), next)
	size := 0
	for _, v := range all {
		size += v.Values.Size()
	}
	// The first version stays: a node that was absent since then compares its files with it (21.4).
	for len(all) > configVersionsMax || size > configHistoryBytes {
		size -= all[1].Values.Size()
		all = slices.Delete(all, 1, 2)
	}
	s.ConfigVersions = all
	return fmt.Sprintf("version %d by %s: %s", next.Version, c.By, c.How), nil
}

// ConfigStatus is how a node's configuration relates to the cluster's. It holds no value that could be a secret, but
// Refused, Invalid and HeldWhy quote messages of Postgres.
type ConfigStatus struct {
	Version uint64 `json:"version"`          // of the cluster's configuration in its files
	Unsent  bool   `json:"unsent,omitempty"` // an edit made here is not replicated yet, or Postgres has been started since this status

	Pending []string       `json:"pending,omitempty"` // settings that a restart of its Postgres would put into effect
	Limits  map[string]int `json:"limits,omitempty"`  // max_connections and the like, as in effect; as standby, only those that it has raised to the primary's
	Lowers  bool           `json:"lowers,omitempty"`  // as primary: a limit is to be lowered, which a switchover cannot do
	Primary bool           `json:"primary,omitempty"` // Limits are from its time as primary, which may be over

	// Own are the settings and files in which it differs from the cluster's configuration, by name. A value is shown
	// if it is harmless, and otherwise as a checksum that begins with HiddenValue. "" means that it is not set here.
	Own map[string]string `json:"own,omitempty"`

	Held    []string `json:"held,omitempty"`     // what it does not use of the cluster's configuration, because Postgres would not start
	HeldWhy string   `json:"held_why,omitempty"` // the error of Postgres
	Refused string   `json:"refused,omitempty"`  // the last edit made here that was taken back, and why
	Invalid string   `json:"invalid,omitempty"`  // why Postgres would not start with its files as they are
	Failing bool     `json:"failing,omitempty"`  // the last check has failed, so the rest is from an earlier one
}

// HiddenValue begins the checksum that stands for a value that may be a secret.
const HiddenValue = "checksum "

// ConfigRequest is what an operator asks of the configuration. Each operation uses some of the fields.
type ConfigRequest struct {
	Set   map[string]string `json:"set,omitempty"`   // OpConfigSet: values by name, as in postgresql.conf but without quotes
	Reset []string          `json:"reset,omitempty"` // OpConfigSet, OpConfigReset: names; with Request.Target also file names, and none means all
	HBA   *string           `json:"hba,omitempty"`   // OpConfigSet: the new pg_hba.conf
	Ident *string           `json:"ident,omitempty"` // OpConfigSet: the new pg_ident.conf

	Version uint64 `json:"version,omitempty"` // OpConfigRollback; zero: the one before the current

	Rule   string `json:"rule,omitempty"`   // OpHBAAdd, OpHBARemove: a line of pg_hba.conf
	Number int    `json:"number,omitempty"` // of a rule, from 1. OpHBARemove: instead of Rule. OpHBAAdd: the one that it gets; zero: the first
}

// NodeConfig is the configuration of one node, with values. Only operators may see it.
type NodeConfig struct {
	Node     NodeName      `json:"node"`
	Version  uint64        `json:"version"`  // of the cluster's configuration in its files
	Settings []NodeSetting `json:"settings"` // all that are set anywhere or wait for a restart, by name
	HBA      NodeFile      `json:"pg_hba"`
	Ident    NodeFile      `json:"pg_ident"`
}

// NodeSetting is a setting of one node.
type NodeSetting struct {
	Name     string       `json:"name"`
	Value    string       `json:"value"`
	Source   ConfigSource `json:"source"`
	Pending  bool         `json:"pending_restart,omitempty"`
	InEffect string       `json:"in_effect,omitempty"` // while Pending, or if a standby has raised it to the primary's
}

// NodeFile is the pg_hba.conf or pg_ident.conf of one node.
type NodeFile struct {
	Path   string       `json:"path"`
	Source ConfigSource `json:"source"`
	Rules  []string     `json:"rules"` // without comments

	// InForce is set if Postgres has other rules: those of a mounted file that is included, or the last valid ones.
	InForce []string `json:"in_force,omitzero"`
}

// ConfigSource is where a value comes from.
type ConfigSource string

// The sources, from the lowest precedence to the highest.
const (
	SourceDefault     ConfigSource = "default"
	SourceTuned       ConfigSource = "PGQUORUM_TUNE"
	SourceClusterFile ConfigSource = "cluster, file"
	SourceNodeFile    ConfigSource = "node, file"
	SourceMounted     ConfigSource = "node, mounted file"
	SourceClusterAuto ConfigSource = "cluster, ALTER SYSTEM"
	SourceNodeAuto    ConfigSource = "node, ALTER SYSTEM"
	SourceCommandLine ConfigSource = "node, command line"
	SourceManaged     ConfigSource = "pgquorum"
)

// ShownValue is how a value appears in ConfigStatus.Own. public: it cannot be a secret. The checksum is too short to
// confirm a guess.
func ShownValue(value string, public bool) string {
	const longest = 60
	if public && value != "" && len(value) <= longest {
		return value
	}
	sum := sha256.Sum256([]byte(value))
	return HiddenValue + hex.EncodeToString(sum[:2])
}

// ConfigRules lists the lines of a pg_hba.conf or pg_ident.conf that have an effect, without comments, and with single
// spaces between their fields.
func ConfigRules(text string) (rules []string) {
	joinContinuations := strings.NewReplacer("\\\r\n", "", "\\\n", "")
	for line := range strings.Lines(joinContinuations.Replace(text)) {
		rule := singleSpaced(strings.TrimSpace(withoutComment(line)))
		if rule != "" {
			rules = append(rules, rule)
		}
	}
	return rules
}

// withoutComment cuts a line at its first # outside quotes.
func withoutComment(line string) string {
	quoted := false
	for i, r := range line {
		if r == '"' {
			quoted = !quoted
		}
		if r == '#' && !quoted {
			return line[:i]
		}
	}
	return line
}

// singleSpaced replaces each run of blanks outside quotes by one space.
func singleSpaced(line string) string {
	var out strings.Builder
	quoted := false
	for _, r := range line {
		if r == '"' {
			quoted = !quoted
		}
		separates := !quoted && (r == ' ' || r == '\t')
		if !separates {
			out.WriteRune(r)
		} else if !strings.HasSuffix(out.String(), " ") {
			out.WriteByte(' ')
		}
	}
	return out.String()
}

// ShownFile is how a pg_hba.conf or pg_ident.conf appears in ConfigStatus.Own. Files that differ only in comments,
// spacing or repeated rules look alike.
func ShownFile(text string) string { return ShownValue(effectiveRules(text), false) }

func effectiveRules(text string) string {
	var rules []string
	for _, r := range ConfigRules(text) {
		if !slices.Contains(rules, r) {
			rules = append(rules, r)
		}
	}
	return strings.Join(rules, "\n")
}

// SameValue reports whether two values of a key have the same effect; nil: it is not set.
func SameValue(k ConfigKey, a, b *string) bool {
	if a == nil || b == nil {
		return a == b
	}
	return *a == *b || (!k.IsSetting() && effectiveRules(*a) == effectiveRules(*b))
}
