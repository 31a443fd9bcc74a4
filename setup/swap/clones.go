// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"path"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/setup/composefile"
)

// outlivesDown reports whether the user's data survives `docker compose down -v`.
func (t Target) outlivesDown() bool {
	source := t.server.data.Source
	// It does in a host directory, and in a volume that Compose does not delete.
	return !slices.Contains(t.project.Volumes, source) || slices.Contains(t.project.LastingVolumes, source)
}

// ClonePrefix returns the Options.Clones for the nodes that clone the user's data: with a node's name appended, it is
// that node's host directory, and "" gives it a volume. The newest commits may be on those nodes alone, so whatever
// spares the original must spare them.
func (t Target) ClonePrefix() string {
	if !t.outlivesDown() {
		return ""
	}
	source := path.Clean(t.server.data.Source)
	outsideProject := path.IsAbs(source) || strings.HasPrefix(source, "~/") // one that begins with .. may be in its repository
	// Docker creates a missing directory for root, and only a node that starts as root can take it over.
	if outsideProject && composefile.Unset(source) == "" && !t.Unprivileged() {
		return source + "-" // on the disk that the user has chosen
	}
	return "./" + t.Dir + "/"
}

// cloneSource is the volume or host directory of a node other than the first.
func (v override) cloneSource(node string) string { return v.Clones + node }

// cloneMount puts that in the place of the user's data.
func (v override) cloneMount(node string) string {
	m := v.server.data
	if v.Clones == "" || !m.LongForm {
		return replace(m, v.cloneSource(node))
	}
	return "- {type: bind, source: " + literal(v.cloneSource(node)) + ", target: " + literal(m.Target) + ", bind: {create_host_path: true}}"
}

// projectDirs returns the nodes' directories that are inside the project.
func (v override) projectDirs() (dirs []string) {
	if !strings.HasPrefix(v.Clones, "./") {
		return nil
	}
	for _, node := range v.names[1:] {
		dirs = append(dirs, path.Clean(v.cloneSource(node)))
	}
	return dirs
}

// volumesAtRisk reports whether `down -v` would delete the clones, although it has never touched the database.
func (v override) volumesAtRisk() bool { return v.Clones == "" && v.Nodes > 1 && v.outlivesDown() }
