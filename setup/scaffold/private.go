// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/shellword"
	"github.com/pgquorum/pgquorum/setup/composefile"
	"github.com/pgquorum/pgquorum/setup/swap"
)

// gitIgnore names what may be committed, so that no later file can slip through.
const gitIgnore = "# pgquorum init rewrites this file.\n*\n!/.gitignore\n!/" + swap.ReadmeFile + "\n!/" + optionsFile + "\n!/" + swap.Dockerfile + "\n!/.dockerignore\n"

// readme is in a fresh clone, in the directory whose files Compose reports as missing.
func (s *swapper) readme(image string) string {
	var arguments strings.Builder
	for _, name := range s.view.files {
		arguments.WriteString(" --from " + shellword.Quote(name))
	}
	for _, name := range s.options.EnvFiles {
		arguments.WriteString(" --env-file " + shellword.Quote(name))
	}
	text := fmt.Sprintf(`# The files of pgquorum for the service %s

Git has neither the program, nor any secret, nor %s. If Compose misses a file here, as in a fresh clone, run this in the
directory above. Use the same version of pgquorum as before, or a newer one.

    docker run --rm -v "$PWD:/out" %s init%s --service %[1]s

It writes what is missing, with the options in %[5]s. Then put your own variables back into %[2]s.
`, s.target.Service, swap.SettingsFile, image, arguments.String(), optionsFile)
	if len(s.options.Machines) > 0 {
		text += fmt.Sprintf(`
The database runs on several machines, and %[1]s says which one this is. Only %[2]s/%[3]s writes that file: run it in
the project on a machine that is a member. Until then, Compose starts nothing here. See docs/guides/spread.md, also if all are lost.
`, swap.MachineFile, s.target.Dir, swap.DeployFile)
	}
	if s.options.Backups {
		text += "\nFirst put your copy of " + swap.BackupFile + " here, because nothing can replace its key. For a database that needs none of the\n" +
			"old backups, add `--backup ADDRESS` instead.\n" +
			"\nIf the host is lost, and its database with it, add `--restore latest`. Without that, the database starts empty.\n"
	}
	return text
}

// exposureNote is for a project of release 0.3.0, whose .gitignore named only some files. Git keeps what it tracks.
func (s *swapper) exposureNote() string {
	text, err := s.root.ReadFile(s.path(gitIgnoreFile))
	if err != nil || slices.Contains(strings.Fields(string(text)), "*") {
		return ""
	}
	return fmt.Sprintf("WARNING: until now, git could get %s and the backups, and a build all secrets.\n"+
		"See docs/guides/swap.md#git-and-builds.\n", s.path(swap.SettingsFile))
}

// privateDirs returns the directories with secrets, backups or data, from the project's. Those elsewhere are left out.
func (s *swapper) privateDirs() []string {
	dirs := []string{s.target.Dir}
	for _, onHost := range append(s.target.CloneDirs(s.options), s.options.BackupDir) {
		dir, near := s.view.fromProject(onHost)
		if onHost != "" && near && !config.Inside(dir, s.target.Dir) {
			dirs = append(dirs, path.Clean(dir))
		}
	}
	return dirs
}

// ignoreFiles returns the additions to the user's ignore files, and a note on the builds that init cannot locate.
func (s *swapper) ignoreFiles(e exclusions) (files []file, note string, err error) {
	if s.refreshes {
		return nil, "", nil
	}
	var private []string
	for _, dir := range s.privateDirs() {
		reached, err := s.view.reach(dir)
		if err != nil {
			continue // only a context above the project has it, and that is reached below, or refused
		}
		private = append(private, reached)
	}
	project, _ := s.view.reach(".")
	e.fromGit(project, private[1:]) // the first has its own
	e.fromBuilds(project, private)
	for dir := project; dir != "."; { // where init was run, and on the way from there
		dir = path.Dir(dir)
		if e.exists(path.Join(dir, dockerIgnoreFile)) || e.exists(path.Join(dir, "Dockerfile")) {
			e.fromBuilds(dir, private)
		}
	}
	for _, build := range s.target.Builds() {
		for _, context := range build.Contexts() {
			if composefile.Unset(context) != "" {
				note += fmt.Sprintf("WARNING: if the build context %s holds %s, add that to its .dockerignore.\n", context, strings.Join(s.privateDirs(), " or "))
			}
			if err := s.excludeFrom(e, context, build.Dockerfile, private); err != nil {
				return nil, "", err
			}
		}
	}
	files, err = e.additions()
	return files, note, err
}

// excludeFrom covers one context of a service's build, if that holds a private directory.
func (s *swapper) excludeFrom(e exclusions, onHost, dockerfile string, private []string) error {
	context, near := s.view.fromProject(onHost)
	holds := func(dir string) bool { return config.Inside(dir, context) }
	isAbove := path.Base(context) == ".."
	if !near || (!isAbove && !slices.ContainsFunc(s.privateDirs(), holds)) {
		return nil
	}
	reached, err := s.view.reach(context)
	if err != nil {
		return fmt.Errorf("a build would copy the cluster's secrets, unless init excludes them in its context: %w", err)
	}
	e.fromBuilds(reached, private, path.Join(reached, dockerfile))
	return nil
}
