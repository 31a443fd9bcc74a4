// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/setup/composefile"
)

// Compose loads the first file of each list that exists.
var (
	defaultFiles     = []string{"compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"}
	defaultOverrides = []string{"compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"}
)

// fileSet is the compose files with which the user runs the project.
type fileSet struct {
	read       composefile.ReadFile
	names      []string // with those that init has written
	discovered bool     // Compose finds them by their names
	separator  string   // of COMPOSE_FILE
}

// findFiles adds to the files of --from those that Compose loads with them.
func findFiles(read composefile.ReadFile, variables composefile.Variables, from []string) fileSet {
	f := fileSet{read: read, names: from, separator: cmp.Or(variables["COMPOSE_PATH_SEPARATOR"], ":")}
	var loaded []string
	list := variables["COMPOSE_FILE"]
	if list == "" {
		loaded = append(f.firstOf(defaultFiles), f.firstOf(defaultOverrides)...)
	} else {
		if strings.Contains(list, ";") { // on Windows
			f.separator = ";"
		}
		for name := range strings.SplitSeq(list, f.separator) {
			loaded = append(loaded, path.Clean(name))
		}
	}
	if !slices.ContainsFunc(from, func(name string) bool { return !slices.Contains(loaded, name) }) {
		f.names, f.discovered = loaded, list == ""
	}
	return f
}

func (f fileSet) exists(name string) bool {
	_, err := f.read(name)
	return err == nil
}

func (f fileSet) firstOf(names []string) []string {
	if i := slices.IndexFunc(names, f.exists); i >= 0 {
		return []string{names[i]}
	}
	return nil
}

// includedPrefix begins the name of an override that Compose does not find by itself.
const includedPrefix = "compose.pgquorum-"

// users returns the files that come before any of init's. Later ones may adjust the nodes.
func (f fileSet) users() []string {
	for i, name := range f.names {
		if service, _ := f.writtenFor(name); service != "" || strings.HasPrefix(name, includedPrefix) {
			return f.names[:i]
		}
	}
	return f.names
}

// override returns the name of the override file for a service, and whether Compose loads it as things are.
func (f fileSet) override(service string) (name string, loaded bool) {
	for _, name := range f.names {
		if written, _ := f.writtenFor(name); written == service {
			return name, true
		}
	}
	name = includedPrefix + service + ".yml"
	if f.discovered && len(f.names) == 1 && !f.inForce(name) {
		extension := path.Ext(f.names[0])
		return strings.TrimSuffix(f.names[0], extension) + ".override" + extension, true
	}
	return name, slices.Contains(f.names, name)
}

// signature is the first line of a file that init may replace, as long as the rest has this checksum.
const signature = "# pgquorum init wrote this file for the service %s (checksum %8s).\n"

func checksum(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return hex.EncodeToString(sum[:4])
}

func signed(service, text string) string {
	return fmt.Sprintf(signature, service, checksum(strings.Fields(text)...)) + text
}

// writtenFor returns the service for which init has written a file, or "". Changed white space is no edit.
func (f fileSet) writtenFor(name string) (service string, edited bool) {
	content, _ := f.read(name) // a file that cannot be read has no signature
	text := string(content)
	for line := range strings.Lines(text) {
		var sum string
		if n, _ := fmt.Sscanf(line, signature, &service, &sum); n == 2 {
			return service, sum != checksum(strings.Fields(strings.Replace(text, line, "", 1))...)
		}
	}
	return "", false
}

// emptied replaces the text of an override after `pgquorum leave`, if COMPOSE_FILE names it and so it has to exist.
const emptied = "services: {}"

// EmptyOverride changes nothing. It lets COMPOSE_FILE name a file that the deploy script has yet to write.
const EmptyOverride = emptied + "\n"

// inForce reports whether one of init's files exists, and was not emptied.
func (f fileSet) inForce(name string) bool {
	text, err := f.read(name)
	return err == nil && strings.TrimSpace(string(text)) != emptied
}

func (f fileSet) mentions(name, word string) bool {
	text, _ := f.read(name) // a missing file mentions nothing
	return strings.Contains(string(text), word)
}

func (f fileSet) checkReplaceable(name, service string) error {
	if written, edited := f.writtenFor(name); f.inForce(name) && (written != service || edited) {
		return fmt.Errorf("%s has changes that init would lose: rename it, run init again, and then carry them over", name)
	}
	return nil
}

// Builds returns those of the user's services, in the order of their names. An idle profile may be built later.
func (t Target) Builds() (builds []composefile.Build) {
	for _, name := range slices.Sorted(maps.Keys(t.project.Services)) {
		if b := t.project.Services[name].Build; b != nil {
			builds = append(builds, *b)
		}
	}
	return builds
}

// CloneDirs returns the host directories of the nodes that clone the data.
func (t Target) CloneDirs(o Options) (dirs []string) {
	if o.Clones == "" {
		return nil
	}
	for _, node := range t.nodes(o.Nodes)[1:] {
		dirs = append(dirs, o.Clones+node)
	}
	return dirs
}
