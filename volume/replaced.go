// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// When a cluster takes the place of a single server, PGQUORUM_ADOPT_FROM (Request.Replaces) names that server's data
// directory, or is "default" for the official image's. This file works out which directory is meant, and whether the
// cluster begins with its data, begins empty, or waits for the operator.
//
// A directory is guarded if its data has moved into a cluster before, and files that keep a server out have taken its
// place. A swapped project is a Compose project in which an override file from `pgquorum init` replaces the server.

// ReplacedDir returns the data directory of the server that the node replaces, or "". An image's entrypoint may have
// chosen another directory than the one that is named: what lies on the volume tells.
func (a Request) ReplacedDir(f Facts) string {
	named := a.namedDir(f)
	if named == "" || f.hasData(named) || f.guarded[named] {
		return named
	}
	var found []string
	for _, d := range f.Data {
		isBelow := config.Inside(d.Path, named)
		isOnVolume := a.Replaces == config.AdoptFromDefault && f.mountOf(d.Path) == f.mountOf(a.DataDir)
		isOurs := strings.Contains(d.Path, "/"+origin.NodeDir+"/") || config.Inside(d.Path, a.DataDir)
		if (isBelow || isOnVolume) && !isOurs && d.Major == a.Major {
			found = append(found, d.Path)
		}
	}
	if len(found) == 1 && !f.hasData(a.DataDir) {
		return found[0]
	}
	return named
}

// namedDir returns the directory that PGQUORUM_ADOPT_FROM stands for.
func (a Request) namedDir(f Facts) string {
	official := origin.DefaultFor(majorNumber(a.Major))
	switch a.Replaces {
	case config.AdoptFromDefault:
		mountedAsFor17 := f.mountOf(a.DataDir).Point == legacyVolumeRoot // a cluster goes to 18 without moving the mount
		if mountedAsFor17 {
			return legacyVolumeRoot
		}
		return official
	case volumeRoot:
		if f.hasData(volumeRoot) || f.guarded[volumeRoot] { // that server had its data there
			return volumeRoot
		}
		return official
	}
	return origin.ForMajor(a.Replaces, majorNumber(a.Major))
}

// replacedCandidates returns where the replaced server may have had its data, apart from the default directories.
func (a Request) replacedCandidates() []string {
	if !filepath.IsAbs(a.Replaces) {
		return nil
	}
	dir := origin.ForMajor(a.Replaces, majorNumber(a.Major))
	return append([]string{dir}, findCustomDataDirs(dir)...)
}

// chooseReplaced is ChooseAdoption for a new node that replaces a server. It makes a new database only where that server
// would have made one, and nothing suggests a mistake.
func (l Layout) chooseReplaced(a Request, f Facts) AdoptionChoice {
	dir := a.ReplacedDir(f)
	named := "PGQUORUM_ADOPT_FROM names " + dir
	const inSwap = " (in a swapped project: set PGDATA in your compose file, and repeat pgquorum init)"
	switch d := f.dataAt(dir); {
	case f.mountOf(dir) != f.mountOf(l.DataDir):
		return AdoptionChoice{Waits: named + ", which is not on the volume of " + l.DataDir +
			": mount the volume that has the old server's data; if that is an anonymous volume, copy it to a named one"}
	case d != nil && f.hasData(l.DataDir):
		return AdoptionChoice{Waits: named + ", and there is data in " + l.DataDir + " too: move one of them away"}
	case d != nil:
		l.Old = []Data{*d}
	case f.hasData(l.DataDir):
	case len(l.Old) > 0: // data was found elsewhere on the volumes
		return AdoptionChoice{Waits: named + ", which has no data, but " + describeData(l.Old) + ": correct the variable" + inSwap + ", or move that away"}
	case !f.guarded[dir]:
		for _, path := range f.entries[dir] {
			if !l.staysBehind(f, path) { // neither lost+found, a mount, nor one of the node's directories
				return AdoptionChoice{Waits: named + ", which has no database and is not empty: correct the variable" + inSwap + " or the mount, or move " + path + " away"}
			}
		}
	}
	a.Replaces = "" // the rest is as with PGQUORUM_ADOPT=yes
	return l.ChooseAdoption(a, f, true, false)
}

// inspectReplaced reads what chooseReplaced needs to know of a directory without data.
func (f *Facts) inspectReplaced(a Request) error {
	if a.Replaces == "" {
		return nil
	}
	f.guarded = map[string]bool{volumeRoot: origin.Guarded(volumeRoot)}
	dir := a.namedDir(*f)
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
