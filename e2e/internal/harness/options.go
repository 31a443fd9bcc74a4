// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/e2e/machines"
)

// SmallDisk is the size of each volume in MB. An absent member's slot may retain 120 MB of it.
const SmallDisk = 600

// Options is what a test needs beyond the shipped compose file.
type Options struct {
	Image       string            // default: image()
	Args        []string          // arguments of every container
	SharedMount string            // mount point of a volume that all containers share
	Volumes     map[string]string // host directory to use as each node's volume; nil: named volumes
	BackupDir   string            // host directory that every container mounts at /backup
	Files       map[string]string // for every container: mount point to host file
	Env         map[string]string // of every node
	GatewayEnv  map[string]string // also what a release's compose file does not pass on
	Mounts      map[string]string // for single nodes: "pg1:/mount/point" to host directory
	NodeEnv     map[string]map[string]string
	Disk        int           // size of each volume as a tmpfs, in MB; 0: named volumes
	Minutes     int           // timeout of the whole test; 0: 25
	BusyWriters bool          // 200 commits a second instead of 20, so that a fault hits commits in flight
	ShippedCaps bool          // keep the shipped capabilities and read-only root, as tests of documented commands must
	Lab         *machines.Lab // each node is on a machine of its own; nil: all are on this one
	SecondSite  bool          // the writers also try the slot's spare ports
	NoLogDump   bool          // the test prints its own diagnostics on failure
}

func (s Options) timeout() time.Duration { return time.Duration(cmp.Or(s.Minutes, 25)) * time.Minute }

// initScript creates one object of each kind that the dump comparison should cover.
const initScript = `
	create table hook (at timestamptz not null);
	insert into hook values (now());
	create role reporter login password 'x' valid until '2099-01-01';
	create role writers;
	grant writers to reporter with admin option;
	create table orders (id int primary key, note text);
	grant select on orders to reporter;
	create schema later authorization writers;
	create view later.known as select id from orders;
	comment on view later.known is 'not the notes';
	alter role reporter in database postgres set work_mem = '7MB';
	alter default privileges in schema later grant select on tables to reporter;
	create database second;`

// writeOverride writes a compose override file with these options, and an init script for each node.
func (s Options) writeOverride(dir string) (string, error) {
	hooks := filepath.Join(dir, "hooks")
	if err := os.Mkdir(hooks, 0o755); err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(hooks, "10_once.sql"), []byte(initScript), 0o644); err != nil {
		return "", err
	}
	for _, d := range []string{dir, hooks} { // the umask may have taken what the server's user needs
		if err := os.Chmod(d, 0o755); err != nil {
			return "", err
		}
	}
	return s.writeServices(hooks)
}

// writeServices writes the override file beside the directory of init scripts.
func (s Options) writeServices(hooks string) (string, error) {
	var text strings.Builder
	text.WriteString("services:\n")
	// Most tests need more privileges in the containers than the shipped file grants.
	rights := "    read_only: false\n    cap_add: [DAC_OVERRIDE, KILL]\n"
	if s.ShippedCaps {
		rights = ""
	}
	services := []string{"pg1", "pg2", "pg3"}
	if s.Lab != nil {
		services = []string{"pg"} // of every machine
	}
	for _, n := range services {
		fmt.Fprintf(&text, "  %s:\n%s    volumes:\n      - %s:/docker-entrypoint-initdb.d:ro\n", n, rights, hooks)
		s.writeMounts(&text, n)
		env := maps.Clone(s.NodeEnv[n])
		if env == nil {
			env = map[string]string{}
		}
		env["PGQUORUM_LOG_LEVEL"] = "debug" // tests look for single steps
		maps.Copy(env, s.Env)
		if s.Disk > 0 {
			env["PGQUORUM_ALLOW_EPHEMERAL"] = "1"
		}
		writeEnvironment(&text, env)
		if len(s.Args) > 0 {
			fmt.Fprintf(&text, "    command: [%q, \"%s\"]\n", "postgres", strings.Join(s.Args, `", "`))
		}
	}
	if len(s.GatewayEnv) > 0 {
		text.WriteString("  db:\n")
		writeEnvironment(&text, s.GatewayEnv)
	}
	s.declareVolumes(&text)
	path := filepath.Join(filepath.Dir(hooks), "override.yml")
	return path, os.WriteFile(path, []byte(text.String()), 0o644)
}

func writeEnvironment(text *strings.Builder, env map[string]string) {
	text.WriteString("    environment:\n")
	for _, name := range slices.Sorted(maps.Keys(env)) {
		fmt.Fprintf(text, "      %s: %q\n", name, env[name])
	}
}

func (s Options) writeMounts(text *strings.Builder, node string) {
	if s.SharedMount != "" {
		fmt.Fprintf(text, "      - shared:%s\n", s.SharedMount)
	}
	if s.BackupDir != "" && s.Mounts[node+":/backup"] == "" {
		fmt.Fprintf(text, "      - %s:/backup\n", s.BackupDir)
	}
	if s.Volumes[node] != "" {
		fmt.Fprintf(text, "      - %s:/var/lib/postgresql\n", s.Volumes[node])
	}
	for _, path := range slices.Sorted(maps.Keys(s.Files)) {
		fmt.Fprintf(text, "      - %s:%s:ro\n", s.Files[path], path)
	}
	for _, at := range slices.Sorted(maps.Keys(s.Mounts)) {
		if path, ok := strings.CutPrefix(at, node+":"); ok {
			fmt.Fprintf(text, "      - %s:%s\n", s.Mounts[at], path)
		}
	}
}

// declareVolumes writes the volumes that the services name.
func (s Options) declareVolumes(text *strings.Builder) {
	if s.SharedMount != "" || s.Disk > 0 {
		text.WriteString("volumes:\n")
	}
	if s.SharedMount != "" {
		text.WriteString("  shared:\n")
	}
	if s.Disk > 0 {
		for _, n := range []string{"pg1", "pg2", "pg3"} {
			fmt.Fprintf(text, "  %s: {driver_opts: {type: tmpfs, device: tmpfs, o: \"size=%dm\"}}\n", n, s.Disk)
		}
	}
}
