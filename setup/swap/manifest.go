// SPDX-License-Identifier: Apache-2.0

package swap

// The manifest tells the deploy script all that it needs, so that it parses no YAML. Each line is a key, a space and a
// value. Paths begin at the project's directory. The script ignores keys that it does not know.

import (
	"fmt"
	"net/netip"
	"path"
	"runtime"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/shellword"
	"github.com/pgquorum/pgquorum/setup/composefile"
)

func (s spread) manifest() (string, error) {
	files, err := s.neededFiles()
	if err != nil {
		return "", err
	}
	l := lines{"# pgquorum init wrote this file for the script " + DeployFile + ".", "format 1", "service " + s.Service, "node-service " + s.nodeService()}
	l.addf("starter-service %s", s.starterService())
	for _, m := range s.Machines {
		l.addf("machine %s %s %s", m.Name, m.Address, m.role())
	}
	l.addf("raft-port %d", s.raftPort)
	l.addf("postgres-port %d", s.postgresPort())
	if s.needsWayOut() { // the nodes need an extra network to reach the other machines
		l.addf("network %s", s.wayOut())
	}
	l = slices.Concat(l, s.composeFacts(), s.imageFacts(), files, s.partFacts(), s.dataFacts())
	for _, word := range s.initArguments("--refresh") {
		l.addf("refresh %s", word)
	}
	if i := slices.IndexFunc(l, func(line string) bool { return strings.ContainsAny(line, "\r\n") }); i >= 0 {
		return "", fmt.Errorf("a name has a line break, which the script %s cannot read: %q", DeployFile, l[i])
	}
	return strings.Join(l, "\n") + "\n", nil
}

// MachinesOf reads the machines of a manifest.
func MachinesOf(manifest string) (machines []Machine) {
	for line := range strings.Lines(manifest) {
		var name, address, role string
		_, _ = fmt.Sscanf(line, "machine %s %s %s", &name, &address, &role) // another line leaves no address
		parsed, err := netip.ParseAddr(address)
		if err == nil {
			machines = append(machines, Machine{Name: name, Address: parsed, Witness: role == config.RoleWitness})
		}
	}
	return machines
}

// composeFacts say how to call Compose.
func (s spread) composeFacts() (l lines) {
	l.addf("override %s", s.Override)
	for _, file := range s.composeFiles() {
		l.addf("file %s", file)
	}
	for _, file := range s.envFiles {
		l = append(l, "option --env-file", "option "+file)
	}
	if !s.project.Starts(s.server.Service) {
		l = append(l, "option --profile", "option "+s.server.Profiles[0])
	}
	if !s.loaded { // Compose does not find the override by itself
		l.addf("compose-file %s", s.composeFileValue())
	}
	if s.IsListed() { // COMPOSE_FILE names the override, so it has to go on existing
		return append(l, "after-leave empty")
	}
	return append(l, "after-leave remove")
}

func (s spread) composeFiles() []string {
	if slices.Contains(s.files.names, s.Override) {
		return s.files.names
	}
	return append(slices.Clone(s.files.names), s.Override)
}

func (s spread) imageFacts() (l lines) {
	l.addf("program %s", path.Join(s.Dir, s.programFile()))
	l.addf("architecture %s", architecture)
	if s.server.Build != nil {
		l.addf("build %s", s.Service)
	}
	if s.builds() {
		l.addf("build %s", s.nodeService())
	}
	return l
}

// architecture is that of the program, which the machines get as it is. The golden files have their own.
var architecture = runtime.GOARCH

func (s spread) dataFacts() (l lines) {
	if s.BackupDir != "" {
		l.addf("shared %s", s.BackupDir)
	}
	l.addf("data-mount %s", s.server.data.Path())
	if s.isHostPath(s.server.data.Source) {
		l.addf("data-directory %s", fromProject(s.server.data.Source))
	}
	if s.Unprivileged() {
		l.addf("unprivileged yes")
	}
	return l
}

// initArguments repeat this run. The options that they leave out are remembered.
func (t Target) initArguments(options ...string) []string {
	words := append([]string{"init"}, options...)
	for _, file := range t.files.users() {
		words = append(words, "--from", file)
	}
	for _, file := range t.envFiles {
		words = append(words, "--env-file", file)
	}
	return append(words, "--service", t.Service)
}

// InitCommand repeats this run with further options. It is for a shell in the project's directory, whose Dir has the program.
func (t Target) InitCommand(program string, options ...string) string {
	words := slices.Concat([]string{path.Join(t.Dir, path.Base(program))}, t.initArguments("--dir", "."), options)
	for i, word := range words {
		words[i] = shellword.Quote(word)
	}
	return strings.Join(words, " ")
}

// isHostPath reports whether the source of a mount is a file or a directory, and not a volume.
func (t Target) isHostPath(source string) bool {
	return source != "" && !slices.Contains(t.project.Volumes, source)
}

// fromProject resolves the two variables of the shell whose meaning is known.
func fromProject(name string) string {
	return strings.NewReplacer("${PWD}", ".", "${HOME}", "~").Replace(name)
}

// neededFiles lists what Compose needs to load the project, and the service to run.
func (s spread) neededFiles() (l lines, err error) {
	names := slices.Concat(s.sources, s.composeFiles(), s.serviceFiles(), s.ownFiles())
	for i, name := range names {
		names[i] = path.Clean(fromProject(name))
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if composefile.Unset(name) != "" {
			return nil, known("the file "+name, name)
		}
		isElsewhere := path.IsAbs(name) || strings.HasPrefix(name, "~")
		// Each machine has its own data, and its own MachineFile.
		holdsOwnFiles := config.Inside(s.Dir, name) || path.Base(name) == ".." || config.Inside(fromProject(s.server.data.Source), name)
		switch {
		case name == s.Override:
		case isElsewhere || holdsOwnFiles:
			l.addf("needs %s", name)
		default:
			l.addf("copy %s", name)
		}
	}
	for _, m := range s.server.Mounts {
		if m != s.server.data && s.isHostPath(m.Source) && !m.ReadOnly {
			l.addf("writable %s", path.Clean(fromProject(m.Source)))
		}
	}
	l.addf("secret %s", path.Join(s.Dir, SecretFile))
	l.addf("secret %s", path.Join(s.Dir, GatewayKeyFile))
	return l, nil
}

// serviceFiles returns what the service mounts from the host, except its data, and the Dockerfile by which init knows its image.
func (s spread) serviceFiles() (names []string) {
	if b := s.server.Build; b != nil && s.files.exists(path.Join(b.Context, b.Dockerfile)) {
		names = append(names, path.Join(b.Context, b.Dockerfile))
	}
	for _, m := range s.server.Mounts {
		if m != s.server.data && s.isHostPath(m.Source) {
			names = append(names, m.Source)
		}
	}
	for _, secret := range s.server.Secrets {
		names = append(names, s.project.SecretFiles[secret])
	}
	for _, entry := range s.server.Configs {
		names = append(names, s.project.ConfigFiles[entry])
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == "" }) // one from a variable
}

// ownFiles are those of init, with which any machine can run init and the script.
func (s spread) ownFiles() (names []string) {
	files := []string{GitIgnoreFile, ReadmeFile, OptionsFile, SettingsFile, s.programFile(), DeployFile, ManifestFile, StagedFile, MachinesDir}
	if s.Backups {
		files = append(files, BackupFile)
	}
	if s.builds() {
		files = append(files, Dockerfile, DockerIgnoreFile)
	}
	for _, file := range files {
		names = append(names, path.Join(s.Dir, file))
	}
	return names
}
