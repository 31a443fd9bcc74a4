// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// A node in place runs the user's single server, and no failover depends on its settings (PROTOCOL 27.2). So its
// generated files add only what the backups need: WAL that is kept until it is archived, and a way for pgquorum to log in.

// MainInPlace renders the generated postgresql.conf of a node in place. It has no defaults.
func MainInPlace(p MainParams) string {
	tls := ""
	if guc.On(p.User["ssl"]) { // data that is restored from a cluster may rely on that cluster's certificate
		tls = tlsLines(p)
	}
	return header + environmentLines(p) + tls + userLines(p) + tunedLines(p) +
		"\n# What the backups depend on.\ninclude " + Quote(p.ManagedFile) + "\n" + commandLines(p)
}

// ManagedInPlace renders the managed file of a node in place, which keeps at least keepWAL bytes of WAL.
func ManagedInPlace(p ManagedParams, keepWAL uint64) string {
	var lines [][2]string
	if keepWAL > keptWAL(p.User) {
		lines = append(lines, [2]string{"wal_keep_size", megabytes(keepWAL)})
	}
	if p.Recovery { // after a restore or an upgrade, or in a standby cluster
		recovery := append(recoverySettings(p), [][2]string{{"hot_standby", "on"}, {"wal_retrieve_retry_interval", "10ms"}}...)
		// These lines go with the promotion, and Postgres then logs an error at each reload for those that only a start
		// can change. Their values are the defaults, so they are needed only against the user's.
		lines = append(lines, slices.DeleteFunc(recovery, func(l [2]string) bool {
			needsRestart := l[0] == "hot_standby" || strings.HasPrefix(l[0], "recovery_target")
			return needsRestart && p.User[l[0]] == ""
		})...)
	}
	if p.RecoveryEnd != "" && !p.Recovery { // the settings of a primary are in force before the promotion runs it
		lines = append(lines, [2]string{"recovery_end_command", p.RecoveryEnd})
	}
	for _, name := range slices.Sorted(maps.Keys(p.Limits)) {
		if p.Recovery && LimitAlone(p.Version, name, p.User[name]) < p.Limits[name] {
			lines = append(lines, [2]string{name, strconv.Itoa(p.Limits[name])})
		}
	}
	var b strings.Builder
	b.WriteString(header)
	for _, l := range lines {
		b.WriteString(Line(l[0], l[1]))
	}
	for _, s := range p.Extra {
		b.WriteString(Line(s.Name, s.Value))
	}
	return b.String()
}

// keptWAL returns the bytes of wal_keep_size among some settings.
func keptWAL(settings map[string]string) uint64 {
	bytes, _ := guc.Bytes(settings["wal_keep_size"], 1<<20) // unset, it is zero
	return bytes
}

// WALToKeep returns the wal_keep_size, in bytes, of a server whose backups lack the last behind bytes of WAL (PROTOCOL
// 27.3). The value changes in steps, because each change takes a reload. It stays at least half the default ahead, for
// the WAL that is written until the next look. most is what the disk can spare.
func WALToKeep(behind, most, disk uint64) uint64 {
	least := walKeepSize(disk)
	step := max(least/4, 1<<20)
	steps := max(behind/step, 1) - 1
	return max(least, min(least+steps*step, most/step*step))
}

// BackupNeeds is what CorrectionsInPlace has to know of a node's backups.
type BackupNeeds struct {
	On   bool
	Disk uint64 // the size of the device of the WAL; zero: not known
	// Overriding are the settings of the command line and of ALTER SYSTEM, which win over the managed file.
	Overriding map[string]string
}

// backupSenders is enough for a base backup beside the dry run of an upgrade.
const backupSenders = 2

// CorrectionsInPlace is Corrections for a node in place.
func CorrectionsInPlace(user map[string]string, socketDir string, backups BackupNeeds) []Correction {
	out := socketCorrections(user, socketDir)
	if !backups.On {
		return out
	}
	correct := func(name, value, why string) {
		out = append(out, Correction{guc.Setting{Name: name, Value: value}, why})
	}
	if strings.EqualFold(user["wal_level"], "minimal") {
		correct("wal_level", "replica", "backups need every change in the WAL")
	}
	if n, ok := guc.Int(user["max_wal_senders"]); ok && n == 0 {
		correct("max_wal_senders", strconv.Itoa(backupSenders), "a base backup needs a WAL sender")
	}
	least := walKeepSize(backups.Disk)
	if _, overrides := backups.Overriding["wal_keep_size"]; overrides && keptWAL(backups.Overriding) < least {
		correct("wal_keep_size", megabytes(least), "WAL has to stay until it is in the backups")
	}
	return out
}

// HBAInPlace renders a pg_hba.conf in which the server's own operating system user gets in as role, and a copy of the
// user's rules decides about everybody else.
func HBAInPlace(role, user, userFile string) string {
	return header + "local all,replication " + HBAQuote(role) + " peer map=" + identMap + "\n" +
		"\n# A copy of " + strings.ReplaceAll(userFile, "\n", " ") + "\n" + absoluteNames(user, filepath.Dir(userFile))
}

// AdmitsOnSocket reports whether the pg_hba.conf at path lets osUser in as role without a password, through the Unix
// socket: to every database, and for a base backup. In doubt it does not.
func AdmitsOnSocket(src Source, path, role, osUser string) bool {
	isRole := func(e hbaEntry) bool { return e.kind == entryAll || (e.kind == entryName && e.text == role) }
	mayBeRole := func(e hbaEntry) bool { return e.kind == entryDynamic || isRole(e) }
	open := map[entryKind]bool{}
	for _, line := range readLines(&limitedSource{src, maxFiles}, path, 0) {
		rule, isLocal := parseLocalRule(line)
		if !isLocal || !slices.ContainsFunc(rule.users, mayBeRole) {
			continue
		}
		hasMap := len(line) > 4
		admits := rule.trusts() || (rule.method == "peer" && !hasMap && role == osUser)
		for _, database := range rule.databases {
			kind := entryAll // which every other entry is a part of
			if database.kind == entryReplication {
				kind = entryReplication
			}
			if !admits && !open[kind] {
				return false
			}
			open[kind] = open[kind] || (database.kind == kind && slices.ContainsFunc(rule.users, isRole))
		}
	}
	return open[entryAll] && open[entryReplication]
}
