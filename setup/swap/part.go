// SPDX-License-Identifier: Apache-2.0

package swap

// The deploy script changes only the database on a machine, but the user's files have the application too. These lines of the
// manifest tell the two apart. The script passes them on to package carry.

import (
	"maps"
	"path"
	"slices"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/setup/carry"
	"github.com/pgquorum/pgquorum/setup/composefile"
)

// foreignRole is that of a file or directory which a machine gets once, and then has for itself.
const foreignRole carry.Role = "foreign"

// initScripts is where the image looks for the scripts of a new database. They often follow the application's schema, and a
// database that exists never reads them again.
const initScripts = "/docker-entrypoint-initdb.d"

func (s spread) partFacts() (l lines) {
	for _, e := range s.entries() {
		l.addf("uses %s %s", e.Section, e.Name)
	}
	roles := s.roles()
	for _, name := range slices.Sorted(maps.Keys(roles)) {
		l.addf("role %s %s", roles[name], name)
	}
	return l
}

func (s spread) entries() (entries []carry.Entry) {
	add := func(section string, names ...string) {
		for _, name := range names {
			entries = append(entries, carry.Entry{Section: section, Name: name})
		}
	}
	add("services", s.Service, s.nodeService())
	for _, m := range s.server.Mounts {
		if slices.Contains(s.project.Volumes, m.Source) {
			add("volumes", m.Source)
		}
	}
	add("volumes", s.volumes()...) // a file after the override may adjust those
	add("networks", s.networkNames()...)
	add("secrets", s.server.Secrets...)
	add("configs", s.server.Configs...)
	return entries
}

// roles has the files that Compose reads, and the init scripts. The service's other mounts are the database's, as a whole.
func (s spread) roles() map[string]carry.Role {
	roles := map[string]carry.Role{}
	assign := func(role carry.Role, names ...string) {
		for _, name := range names {
			roles[path.Clean(fromProject(name))] = role
		}
	}
	// Of the roles that a file has, the last one counts.
	for _, m := range s.server.Mounts {
		if s.hasOnlyInitScripts(m) {
			assign(foreignRole, m.Source)
		}
	}
	for _, service := range s.project.Services {
		if service.Name != s.Service {
			assign(foreignRole, service.EnvFiles...)
		}
	}
	assign(carry.Variables, s.variableFiles()...)
	for _, name := range slices.Compact(slices.Sorted(slices.Values(s.server.EnvFiles))) {
		if _, shared := roles[path.Clean(name)]; shared {
			assign(carry.Environment, name)
		} else {
			assign(carry.Own, name)
		}
	}
	assign(carry.Compose, slices.Concat(s.project.ComposeFiles, s.composeFiles())...)
	assign(carry.Own, s.Override, path.Join(s.Dir, SettingsFile))
	if s.Backups {
		assign(carry.Own, path.Join(s.Dir, BackupFile))
	}
	return roles
}

// hasOnlyInitScripts is false for a directory in which the service also has another of its files.
func (s spread) hasOnlyInitScripts(m composefile.Mount) bool {
	if !s.isHostPath(m.Source) || !config.Inside(m.Path(), initScripts) {
		return false
	}
	within := 0
	for _, name := range slices.Concat(s.serviceFiles(), s.server.EnvFiles) {
		if config.Inside(fromProject(name), fromProject(m.Source)) {
			within++
		}
	}
	return within == 1 // the mount itself
}

// variableFiles are those from which Compose takes the values for ${NAME}.
func (s spread) variableFiles() []string {
	files := slices.Concat(s.envFiles, s.project.VariableFiles)
	if len(s.envFiles) == 0 {
		return append(files, ".env")
	}
	return files
}
