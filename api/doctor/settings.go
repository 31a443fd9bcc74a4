// SPDX-License-Identifier: Apache-2.0

package doctor

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// If the nodes' settings differ, a failover changes how the database behaves. For `pgquorum doctor`, each node reads
// its own settings, and the one that asked compares them. A value that could be a secret leaves its node only as a
// hash.
//
// A cluster member starts Postgres with a generated postgresql.conf in its state directory. That includes the user's
// file, and managed.conf, whose settings depend on the node's role and so are not compared.

// hashPrefix marks the hash of a hidden value. Hashes still let nodes be compared.
const hashPrefix = "sha256:"

func redactValue(name, value string) string {
	if guc.IsPublic(name, value) {
		return value
	}
	sum := sha256.Sum256([]byte(value))
	return hashPrefix + hex.EncodeToString(sum[:])
}

// diskWithout is a conf.Source that hides one file.
type diskWithout struct {
	conf.Disk
	file string
}

// ReadFile implements conf.Source.
func (e diskWithout) ReadFile(path string) ([]byte, error) {
	if path == e.file {
		return nil, nil
	}
	return e.Disk.ReadFile(path)
}

// Settings returns the non-default Postgres settings. It reads files and arguments, so it works while Postgres is down.
// Settings that pgquorum changes at run time are omitted.
func Settings(p DataLocation) map[string]string {
	all := map[string]string{}
	files := []string{filepath.Join(p.DataDir, "postgresql.conf"), filepath.Join(p.DataDir, "postgresql.auto.conf")}
	if p.StateDir != "" {
		files[0] = filepath.Join(p.StateDir, "pg", "postgresql.conf") // includes the user's
	}
	for i, file := range files {
		found, _ := conf.Load(diskWithout{file: filepath.Join(p.StateDir, "pg", "managed.conf")}, file) // the first is missing before the first start
		if i == 0 && p.StateDir != "" {                                                                 // pgquorum sizes these by the volume, unless the user has set them
			yours, _ := conf.Load(conf.Disk{}, filepath.Join(p.DataDir, "postgresql.conf"))
			maps.DeleteFunc(found, func(name, _ string) bool {
				return (name == "wal_keep_size" && yours[name] == "") || (name == "max_wal_size" && (yours[name] == "" || yours[name] == "1GB"))
			})
		}
		maps.Copy(all, found)
	}
	for _, o := range guc.Options(p.Args) {
		if o.Name != "" {
			all[o.Name] = o.Value
		}
	}
	for name, value := range all {
		all[name] = redactValue(name, value)
	}
	return all
}

// Lines formats settings as text, without possible secrets.
func Lines(settings map[string]string) []string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		value := settings[name]
		if strings.HasPrefix(value, hashPrefix) {
			value = "(set; the value is not shown)"
		}
		out = append(out, name+" = "+value)
	}
	return out
}

// perNodeSettings are the settings that may differ between nodes, besides those that pgquorum manages.
var perNodeSettings = []string{
	"cluster_name", "data_directory", "external_pid_file", "hba_file", "ident_file", "listen_addresses", "port", "ssl_cert_file", "ssl_key_file",
	"unix_socket_directories",
}

// These are compared like settings.
const (
	userVariable = "POSTGRES_USER"
	hbaFile      = "pg_hba.conf" // in the data directory; only its network rules count
)

// compareSettings reports the settings that differ between nodes. Clients would notice them after a failover.
func compareSettings(nodes map[string]map[string]string) status.Check {
	names := map[string]bool{}
	for _, settings := range nodes {
		for name := range settings {
			names[name] = !slices.Contains(perNodeSettings, name) && !guc.IsManaged(name) && !strings.HasPrefix(name, "pgquorum.")
		}
	}
	var differ []string
	for _, name := range slices.Sorted(maps.Keys(names)) {
		on := map[string][]string{} // nodes by value
		for _, node := range slices.Sorted(maps.Keys(nodes)) {
			on[nodes[node][name]] = append(on[nodes[node][name]], node)
		}
		if len(on) == 1 || !names[name] {
			continue
		}
		var findings []string
		text := "one value"
		for _, value := range slices.Sorted(maps.Keys(on)) {
			where := " on " + strings.Join(on[value], ", ")
			if strings.HasPrefix(value, hashPrefix) {
				value, text = text, "another"
			}
			if value != "" {
				value = "set to " + value
			}
			findings = append(findings, cmp.Or(value, "not set")+where)
		}
		differ = append(differ, name+" is "+strings.Join(findings, ", and "))
	}
	if len(differ) > 0 {
		return trouble("settings", "%s: make it the same on every node, or clients notice when the primary changes. It comes from the container's arguments or variables, from ALTER SYSTEM, or from a file in the data directory",
			strings.Join(differ, "; "))
	}
	return ok("settings", "the same on %s", strings.Join(slices.Sorted(maps.Keys(nodes)), ", "))
}
