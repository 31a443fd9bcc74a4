// SPDX-License-Identifier: Apache-2.0

package status

// Paths of the configuration on the local socket. Both show values that may be secrets.
const (
	PathConfig        = "/v1/config"         // cluster.NodeConfig of this node, or of ?node=NAME
	PathConfigHistory = "/v1/config/history" // []ConfigVersion, oldest first
)

// Config is the state of the replicated configuration of Postgres.
type Config struct {
	Version     uint64       `json:"version"`
	Differences []Difference `json:"differences,omitempty"` // Sorted by name.
}

// Difference is a setting, or pg_hba.conf or pg_ident.conf, that is not the same on all nodes.
type Difference struct {
	Name string `json:"name"`
	// Values has the value on each node: a checksum if it could be a secret or is a file, and empty if it is not set.
	// Without the token, "variant N" replaces the checksum.
	Values map[string]string `json:"values"`
}

// MemberConfig is how the configuration of one node relates to the cluster's.
type MemberConfig struct {
	Version        uint64         `json:"version"`                   // The version in its files.
	PendingRestart []string       `json:"pending_restart,omitempty"` // The settings that wait for a restart of its Postgres.
	Raised         map[string]int `json:"raised,omitempty"`          // The limits that this standby runs with, above its settings, because the primary's are higher.
	Held           []string       `json:"held,omitempty"`            // What it does not use of the cluster's configuration, because Postgres would not start.
	HeldWhy        string         `json:"held_why,omitempty"`        // The error of Postgres.
	Refused        string         `json:"refused,omitempty"`         // The last edit on this node that was taken back, and why.
	Invalid        string         `json:"invalid,omitempty"`         // Why Postgres would not start with its files as they are.
	Stale          bool           `json:"stale,omitempty"`           // The rest may be outdated: its Postgres is down, or the check has had no result for a minute.
}

// Restart is the rolling restart in progress, or the last one.
type Restart struct {
	Running bool     `json:"running"`
	Turns   []string `json:"turns,omitempty"`   // The nodes that were told to restart, in order. While it runs, the last one is current.
	Failure string   `json:"failure,omitempty"` // Why it ended early.
}

// Scheduled is a switchover that is scheduled for later.
type Scheduled struct {
	At   string `json:"at"`
	From string `json:"from"`         // The primary. If another node takes over before, the switchover is dropped.
	To   string `json:"to,omitempty"` // Absent for the best standby.
}

// ConfigVersion is one version of the cluster's configuration.
type ConfigVersion struct {
	Version uint64         `json:"version"`
	At      string         `json:"at"`
	By      string         `json:"by"`      // The node on which the change was made.
	How     string         `json:"how"`     // The command, or the kind of edit.
	Changes []ConfigChange `json:"changes"` // Since the previous version that is kept. Empty for the first.
}

// ConfigChange is a change of one setting, or one rule of pg_hba.conf or pg_ident.conf that was added or removed.
type ConfigChange struct {
	File string  `json:"file"`
	Name string  `json:"name,omitempty"` // Absent for a rule.
	Old  *string `json:"old"`            // Null if it was added.
	New  *string `json:"new"`            // Null if it was removed.
}
