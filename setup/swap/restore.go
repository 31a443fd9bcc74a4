// SPDX-License-Identifier: Apache-2.0

package swap

// What `init --restore` needs to know of the service, and what it adds to the override.

import (
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/setup/composefile"
)

// RestoreDir is in a Target's Dir. It holds the order to restore, a file with the recovery target, which the nodes
// delete once they have carried it out.
const RestoreDir = "restore"

// The variables with which a user orders data for empty volumes.
const (
	restoreVariable = "PGQUORUM_RESTORE"
	followVariable  = "PGQUORUM_FOLLOW"
)

// restoreMount is where the nodes have RestoreDir.
const restoreMount = "/run/pgquorum-restore"

// restoreEnvironment passes on the variables of the user's shell and .env, and names the order. They get other names,
// because an empty one would hide that of the SettingsFile.
func (v override) restoreEnvironment() lines {
	l := lines{`COMPOSE_PGQUORUM_RESTORE: "${PGQUORUM_RESTORE:-}"`, `COMPOSE_PGQUORUM_RESTORE_FROM: "${PGQUORUM_RESTORE_FROM:-}"`}
	if v.RestoreOrder != "" {
		l.addf("PGQUORUM_RESTORE_ONCE: %s", literal(path.Join(restoreMount, v.RestoreOrder)))
	}
	return l
}

func (v override) restoreMounts() lines {
	if v.RestoreOrder == "" {
		return nil
	}
	return lines{"- " + literal("./"+path.Join(v.Dir, RestoreDir)+":"+restoreMount)}
}

// restoreExplanation says what the next command does while an order is pending.
func (v override) restoreExplanation() string {
	return "The next command restores the backup into " + strings.Join(v.names, ", ") + ", and only once. If a volume has data, that stays, and the status says so."
}

// Variables returns those that the user's own files give the service.
func (t Target) Variables() composefile.Variables {
	variables := composefile.Variables{}
	for name, text := range t.server.Environment() {
		variables[name] = text.Value
	}
	return variables
}

// OnHost returns where the host has a path of the nodes, or "" if that is in no directory of the host.
func (t Target) OnHost(o Options, name string) string {
	m := t.server.mountOf(name)
	if o.BackupDir != "" && strings.HasPrefix(name+"/", BackupMount+"/") {
		m = composefile.Mount{Source: o.BackupDir, Target: BackupMount}
	}
	if m.Source == "" || slices.Contains(t.project.Volumes, m.Source) {
		return ""
	}
	return path.Join(m.Source, strings.TrimPrefix(path.Clean(name), m.Path()))
}

// Major returns the version of Postgres in the service's image, or zero if its name does not tell.
func (t Target) Major() int { return t.server.image.major }

// FixedUID returns the user of a service that does not start as root, if the compose file gives it as a number.
func (t Target) FixedUID() (uid int, known bool) {
	name, _, _ := strings.Cut(t.server.User, ":")
	uid, err := strconv.Atoi(name)
	return uid, err == nil && uid != 0
}
