// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/entrypoint/internal/origin"
)

// firstVersionedMajor is the first major version whose official image keeps its data in a directory of that name.
const firstVersionedMajor = 18

// ReplacedDir returns the data directory of the server that the node replaces, or "". The root of the volume stands for
// the official image's default, unless that server had its data there.
func (a Request) ReplacedDir(f Facts) string {
	switch {
	case a.Replaces != volumeRoot || f.hasData(volumeRoot) || f.guarded[volumeRoot]:
		return a.Replaces
	case majorNumber(a.Major) < firstVersionedMajor:
		return legacyVolumeRoot
	}
	return filepath.Join(volumeRoot, a.Major, "docker")
}

// chooseReplaced is ChooseAdoption for a new node that replaces a server. It makes a new database only where that server
// would have made one, and nothing suggests a mistake.
func (l Layout) chooseReplaced(a Request, f Facts) AdoptionChoice {
	dir := a.ReplacedDir(f)
	named := "PGQUORUM_ADOPT_FROM names " + dir
	switch d := f.dataAt(dir); {
	case f.mountOf(dir) != f.mountOf(l.DataDir):
		return AdoptionChoice{Waits: named + ", which is not on the volume of " + l.DataDir +
			": mount the volume that has the old server's data; if that is an anonymous volume, copy it to a named one"}
	case d != nil && f.hasData(l.DataDir):
		return AdoptionChoice{Waits: named + ", and there is data in " + l.DataDir + " too: move one of them away"}
	case d != nil:
		l.Old = []Data{*d}
	case f.hasData(l.DataDir):
	case len(l.Old) > 0:
		return AdoptionChoice{Waits: named + ", which has no data, but " + describeData(l.Old) + ": correct the variable, or move that away"}
	case !f.guarded[dir]:
		for _, path := range f.entries[dir] {
			if !l.staysBehind(f, path) {
				return AdoptionChoice{Waits: named + ", which has no database and is not empty: correct the variable or the mount, or move " + path + " away"}
			}
		}
	}
	a.Replaces = ""
	return l.ChooseAdoption(a, f, true, false)
}

// inspectReplaced reads what chooseReplaced needs to know of a directory without data.
func (f *Facts) inspectReplaced(a Request) error {
	if a.Replaces == "" {
		return nil
	}
	f.guarded = map[string]bool{volumeRoot: origin.Guarded(volumeRoot)}
	dir := a.ReplacedDir(*f)
	f.resolve(dir)
	f.guarded[dir], f.entries = origin.Guarded(dir), map[string][]string{}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		f.entries[dir] = append(f.entries[dir], filepath.Join(dir, e.Name()))
	}
	if isNotExist(err) {
		return nil
	}
	return err
}
