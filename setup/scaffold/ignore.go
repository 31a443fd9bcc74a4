// SPDX-License-Identifier: Apache-2.0

package scaffold

// Secrets, backups and data have to stay out of git, and out of what `COPY . .` puts into an application's image. A build
// also fails at a directory that its user cannot read. Docker reads only the ignore file of the build's context, so
// that is the one file of the user's to which init must add.

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/textfile"
	"github.com/pgquorum/pgquorum/setup/swap"
)

const (
	gitIgnoreFile    = swap.GitIgnoreFile
	dockerIgnoreFile = swap.DockerIgnoreFile
	podmanIgnoreFile = ".containerignore" // takes the place of the former, if it exists
	ignoreHeading    = "# Secrets and data of pgquorum."
)

// exclusions are the patterns that each ignore file needs. All paths begin at the directory that init may write to.
type exclusions struct {
	root     *os.Root
	patterns map[string][]string
}

func newExclusions(root *os.Root) exclusions { return exclusions{root, map[string][]string{}} }

func (e exclusions) exists(name string) bool {
	_, err := e.root.Stat(name)
	return err == nil
}

// add lets an ignore file, whose patterns begin at dir, exclude those of the paths that are below dir.
func (e exclusions) add(ignoreFile, dir string, private []string) {
	for _, name := range private {
		below, _ := filepath.Rel(dir, name) // both are relative
		pattern := "/" + regexp.MustCompile(`[*?[\]\\]`).ReplaceAllString(below, `\$0`)
		if below != "." && config.Inside(name, dir) && !slices.Contains(e.patterns[ignoreFile], pattern) {
			e.patterns[ignoreFile] = append(e.patterns[ignoreFile], pattern)
		}
	}
}

func (e exclusions) fromGit(dir string, private []string) {
	e.add(path.Join(dir, gitIgnoreFile), dir, private)
}

// fromBuilds covers the builds of a context, also those that a user starts by hand with a Dockerfile there or one level
// down. A file NAME.dockerignore beside the Dockerfile NAME takes the place of the context's own.
func (e exclusions) fromBuilds(context string, private []string, dockerfiles ...string) {
	e.add(path.Join(context, dockerIgnoreFile), context, private)
	others := []string{path.Join(context, podmanIgnoreFile)}
	inContext, _ := fs.Sub(e.root.FS(), context) // the path is clean
	for _, suffix := range []string{dockerIgnoreFile, podmanIgnoreFile} {
		for _, dockerfile := range dockerfiles {
			others = append(others, dockerfile+suffix)
		}
		for _, pattern := range []string{"?*", "*/?*"} {
			found, _ := fs.Glob(inContext, pattern+suffix) // the pattern is valid
			for _, name := range found {
				others = append(others, path.Join(context, name))
			}
		}
	}
	for _, name := range others {
		if e.exists(name) {
			e.add(name, context, private)
		}
	}
}

// additions returns the text that each ignore file lacks.
func (e exclusions) additions() (files []file, err error) {
	for _, name := range slices.Sorted(maps.Keys(e.patterns)) {
		present, err := e.root.ReadFile(name)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("%w, but it has to exclude %s", err, strings.Join(e.patterns[name], ", "))
		}
		if text := lacking(string(present), e.patterns[name]); text != "" {
			files = append(files, file{path: name, text: text, mode: 0o644, appended: e.exists(name)})
		}
	}
	return files, nil
}

// lacking returns what has to follow the text of an ignore file, so that it excludes the patterns.
func lacking(text string, patterns []string) string {
	var inForce []string
	// Git and Docker read no UTF-16. So such lines exclude nothing, and ours follow them in UTF-8.
	for line := range strings.Lines(strings.TrimPrefix(text, textfile.Mark)) {
		line = strings.TrimSpace(line)
		inForce = append(inForce, "/"+strings.Trim(line, "/"))
		if strings.HasPrefix(line, "!") { // it may bring back what any earlier line excludes
			inForce = nil
		}
	}
	missing := slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool { return slices.Contains(inForce, pattern) })
	if len(missing) == 0 {
		return ""
	}
	added := ignoreHeading + "\n" + strings.Join(missing, "\n") + "\n"
	if text != "" && !strings.HasSuffix(text, "\n") {
		added = "\n" + added
	}
	if strings.Contains(text, "\r\n") {
		return strings.ReplaceAll(added, "\n", "\r\n")
	}
	return added
}

// ignoreFiles covers the backups, the secrets among the files of a cluster, and those of the machines that are there
// already. Each machine's directory has ignore files of its own, because it is copied to that machine.
func ignoreFiles(root *os.Root, files []file, backupDirs []string) ([]file, error) {
	var newDirs, earlierDirs []string
	for _, f := range files {
		if path.Base(f.path) == composeFile {
			newDirs = append(newDirs, path.Dir(f.path))
		}
	}
	for _, pattern := range []string{".", "*"} {
		found, _ := fs.Glob(root.FS(), path.Join(pattern, secretsDir, "pgquorum_secret")) // the pattern is valid
		for _, secret := range found {
			earlierDirs = append(earlierDirs, path.Dir(path.Dir(secret)))
		}
	}
	private := slices.Clone(backupDirs)
	for _, dir := range slices.Concat(newDirs, earlierDirs) {
		private = append(private, path.Join(dir, secretsDir), path.Join(dir, envFile))
	}
	e := newExclusions(root)
	if e.exists(secretsDir) { // the user may have put a password there for all machines
		private = append(private, secretsDir)
	}
	for _, dir := range append(newDirs, ".") {
		e.fromGit(dir, private)
		e.fromBuilds(dir, private)
	}
	return e.additions()
}

// aboveNote is for the builds that init cannot reach.
const aboveNote = "\nThe secrets are excluded from git, and from builds in this directory. If you build an image in a directory above,\nadd this one to the .dockerignore there.\n"

// listChanges names the ignore files that were written, from a directory.
func listChanges(dir string, files []file) string {
	var names []string
	for _, f := range files {
		name, _ := filepath.Rel(dir, f.path) // both are relative
		names = append(names, name)
	}
	if len(names) == 0 {
		return ""
	}
	return "Excluded the secrets and data of pgquorum in " + strings.Join(names, ", ") + ". Keep those lines.\n"
}
