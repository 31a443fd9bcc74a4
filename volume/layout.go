// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// A node has two directories: Postgres' data directory, and a state directory with its identity and raft's log. They
// must be on one volume, so that neither is lost or copied without the other, and that volume must outlive the
// container. This file chooses both from the settings and from what is on the volumes, and rejects a layout that breaks
// these rules. It reads no disk itself.

// volumeRoot is the mount point of the official images from Postgres 18 on, and of all of ours. Images up to 17 use
// legacyVolumeRoot.
const (
	volumeRoot       = origin.VolumeRoot
	legacyVolumeRoot = origin.LegacyVolumeRoot
)

// stateName is the base name of the state directory.
const stateName = "pgquorum"

// WitnessStateDir is the state directory of a witness, unless the settings name another one.
const WitnessStateDir = volumeRoot + "/" + stateName

// versionedDataDir matches a data directory below a directory that is named after its major version.
var versionedDataDir = regexp.MustCompile(`^(/var/lib/postgresql(?:/data)?)/[0-9]+/[^/]+$`)

// Request is the configuration from which a Layout is derived.
type Request struct {
	DataDir  string // PGDATA
	StateDir string // empty: not set
	Major    string // of the image's Postgres
	Node     string
	Member   bool // of a cluster: the image may be newer than the data (PROTOCOL 20)

	InPlace   bool   // PGQUORUM_IN_PLACE
	Ephemeral bool   // PGQUORUM_ALLOW_EPHEMERAL
	Replaces  string // PGQUORUM_ADOPT_FROM
}

// Facts are the results of Inspect.
type Facts struct {
	Mounts []Mount
	Data   []Data              // the data directories found
	States []string            // the state directories that hold a node's identity
	Used   map[string]string   // each state directory's last data directory
	Kits   map[string][]string // the major versions whose binaries each state directory has
	Real   map[string]string   // paths that symbolic links redirect, and their targets
	Same   map[string]string   // aliases of the directories in Data, and their paths there
	Placed []Placed            // the states of nodes in place

	followed map[string]string // the results of followLinks

	// Only for Request.Replaces.
	guarded map[string]bool     // directories whose data has moved into a cluster
	entries map[string][]string // the paths in the directory that it names
}

// Layout is where a node has its data and its state.
type Layout struct {
	DataDir, StateDir string
	Old               []Data // data of other layouts or versions, if DataDir has none of this version
}

// realPath returns a path with its symbolic links resolved.
func (f Facts) realPath(name string) string { return cmp.Or(f.Real[name], name) }

func (f Facts) mountOf(name string) Mount { return findMount(f.Mounts, f.realPath(name)) }

func (f Facts) hasData(name string) bool { return f.dataAt(name) != nil }

// dataAt returns the data in a directory, or nil.
func (f Facts) dataAt(name string) *Data {
	if i := slices.IndexFunc(f.Data, func(d Data) bool { return d.Path == cmp.Or(f.Same[name], name) }); i >= 0 {
		d := f.Data[i]
		d.Path = name
		return &d
	}
	return nil
}

// FindLayout returns the data and state directories, usually the configured ones. But if the user's volume is at
// /var/lib/postgresql/data, as for images up to 17, Docker puts an anonymous one at /var/lib/postgresql. Both
// directories then go on the user's volume.
func FindLayout(a Request, f Facts) Layout {
	if a.InPlace {
		return layoutInPlace(a, f)
	}
	l := Layout{DataDir: a.DataDir, StateDir: f.stateDir(a, a.DataDir)}
	if below, ok := strings.CutPrefix(a.DataDir, volumeRoot+"/"); ok && a.StateDir == "" && isMountPoint(f.Mounts, legacyVolumeRoot) &&
		versionedDataDir.MatchString(a.DataDir) && !config.Inside(a.DataDir, legacyVolumeRoot) {
		other := Layout{DataDir: filepath.Join(legacyVolumeRoot, below)}
		other.StateDir = f.stateDir(a, other.DataDir)
		if f.rankVolume(other, legacyVolumeRoot) > f.rankVolume(l, volumeRoot) {
			l = other
		}
	}
	// Images have their data directories in different places. The node's data stays where it is.
	if was := f.dataAt(f.Used[l.StateDir]); was != nil {
		if d := f.dataAt(l.DataDir); d == nil || d.Major != was.Major {
			l.DataDir = was.Path
		}
	}
	switch d := f.dataAt(l.DataDir); {
	case d == nil:
		l.Old = slices.Clone(f.Data)
	case a.Member && majorNumber(d.Major) < majorNumber(a.Major) && slices.Contains(f.Kits[l.StateDir], d.Major):
		// Older data runs with the binaries that were saved on the volume, until it is upgraded.
	case a.Major != "" && d.Major != a.Major:
		l.Old = []Data{*d}
	}
	return l
}

// rankVolume ranks a volume. Most important is whether this node has used it before, then whether it holds data, then
// whether the user has chosen it.
func (f Facts) rankVolume(l Layout, root string) int {
	weight := 0
	if f.hasData(l.DataDir) || slices.Contains(f.States, l.StateDir) {
		weight += 4
	}
	if slices.ContainsFunc(f.Data, func(d Data) bool { return f.mountOf(d.Path) == f.mountOf(root) }) {
		weight += 2
	}
	if m := f.mountOf(root); m.Point != "/" && !m.anonymous() {
		weight++
	}
	return weight
}

// stateDir returns the state directory. It is above the per-version directories, so that it survives a major upgrade,
// and otherwise next to the data directory. An existing one next to the data directory stays in use.
func (f Facts) stateDir(a Request, data string) string {
	if a.StateDir != "" {
		return a.StateDir
	}
	beside := filepath.Join(filepath.Dir(data), stateName)
	if found := versionedDataDir.FindStringSubmatch(data); found != nil {
		above := filepath.Join(found[1], stateName)
		if !slices.Contains(f.States, beside) || slices.Contains(f.States, above) {
			return above
		}
	}
	return beside
}

// shellSafeName matches names without characters that are special to a shell or to sed.
var shellSafeName = regexp.MustCompile(`^[A-Za-z0-9._/-]*$`)

// checkShellSafe rejects a data directory with special characters in the part of its name that comes from the volume
// rather than from PGDATA. The postgres user can choose that part, and images' scripts that run as root may put it into
// a command.
func (a Request) checkShellSafe(path string) error {
	found, set := strings.Split(path, "/"), strings.Split(a.DataDir, "/")
	for len(found) > 0 && len(set) > 0 && found[0] == set[0] {
		found, set = found[1:], set[1:]
	}
	if shellSafeName.MatchString(strings.Join(found, "/")) {
		return nil
	}
	return fmt.Errorf("data directory %q: was found on the volume, and its name is not safe for scripts that run as root"+
		"\n  if this is your data, move it to %s; if you do not recognize the name, this server may have been attacked", path, a.DataDir)
}

const fixMounts = "\n  mount one volume at /var/lib/postgresql and leave PGDATA unset, or use a data directory below it, such as PGDATA=" +
	"/var/lib/postgresql/18/docker; or set PGQUORUM_STATE_DIR to a directory beside the data directory on its volume"

// Check rejects a layout that a cluster member cannot use (PROTOCOL 9.11), such as an empty ephemeral volume. If an
// ephemeral volume is in use already, the node runs, and trouble explains how to save it.
func (l Layout) Check(a Request, f Facts) (warning, trouble string, err error) {
	on, onData := f.mountOf(l.StateDir), f.mountOf(l.DataDir)
	guessed := a.StateDir == ""
	if err := a.checkShellSafe(l.DataDir); err != nil {
		return "", "", err
	}
	switch {
	case config.Inside(f.realPath(l.StateDir), f.realPath(l.DataDir)):
		return "", "", fmt.Errorf("state directory %s: is inside the data directory %s, which clones and rewinds replace%s", l.StateDir, l.DataDir, fixMounts)
	case on != onData && guessed:
		return "", "", fmt.Errorf("state directory: PGQUORUM_STATE_DIR is not set, and %s, beside the data directory, is not on its volume (%s)%s",
			l.StateDir, onData.Point, fixMounts)
	case on != onData && !a.Ephemeral:
		return "", "", fmt.Errorf("state directory %s: is on another volume (%s) than the data directory %s (%s);"+
			" a node's identity must not be separated from its data%s", l.StateDir, on.Point, l.DataDir, onData.Point, fixMounts)
	case on.ephemeralReason() == "":
		return "", "", nil
	case a.Ephemeral:
		return fmt.Sprintf("state directory %s %s (allowed by PGQUORUM_ALLOW_EPHEMERAL)", l.StateDir, on.ephemeralReason()), "", nil
	case f.hasData(l.DataDir) || slices.Contains(f.States, l.StateDir):
		return "", f.rescueAdvice(a, l, on), nil
	case len(l.Old) > 0:
		return "", "", nil // ChooseAdoption decides about this data
	}
	return "", "", fmt.Errorf("state directory %s %s: this node would forget its votes and its data"+
		"\n  mount a named volume, or a directory of the host, at %s\n  or, for a test only, set PGQUORUM_ALLOW_EPHEMERAL=1", l.StateDir, on.ephemeralReason(), volumeRoot)
}

// rescueAdvice explains how to copy data off an ephemeral volume. The command is on a line of its own.
func (f Facts) rescueAdvice(a Request, l Layout, from Mount) string {
	text := "the data directory " + l.DataDir + " " + from.ephemeralReason() + ": "
	if !from.anonymous() {
		return text + "copy all of " + filepath.Dir(l.StateDir) + " to a named volume while this node is stopped"
	}
	return text + f.copyAdvice(a, from)
}

// copyAdvice explains how to copy an anonymous volume to a named one.
func (f Facts) copyAdvice(a Request, from Mount) string {
	name, at := a.Node+"-data", from.Point
	if old := findMount(f.Mounts, legacyVolumeRoot); from.Point == volumeRoot && old.Point == legacyVolumeRoot && old.ephemeralReason() == "" && old.volumeName() != "" {
		name, at = old.volumeName(), legacyVolumeRoot // the user's volume, mounted for this purpose and still empty
	}
	return fmt.Sprintf("stop the container, copy its volume to one with a name, and mount that (%s) at %s\n"+
		"docker run --rm -v %s:/from -v %s:/to postgres:%s cp -a /from/. /to/", name, at, from.volumeName(), name, a.Major)
}
