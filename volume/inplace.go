// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"path/filepath"
	"slices"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// A node in place leaves the data where the image's plain server has it, and keeps its state inside the data directory
// (PROTOCOL 27.1). If the node cannot work, the plain server runs instead. That needs the volume's own proof that the
// data is whole, and the only copy (27.6).

// Placed is the state of a node in place.
type Placed struct {
	DataDir string
	// Exchanges: a restore, an upgrade or a standby cluster has begun to replace the data, and only the node can finish.
	Exchanges bool
}

func (f *Facts) inspectPlaced(dataDir string) {
	state := datadir.StateInPlace(dataDir)
	isKnown := slices.ContainsFunc(f.Placed, func(p Placed) bool { return fsinfo.Same(p.DataDir, dataDir) })
	if isKnown || !fsinfo.HasEntry(filepath.Join(state, identityFile)) {
		return
	}
	f.Placed = append(f.Placed, Placed{DataDir: dataDir, Exchanges: datadir.New(datadir.Options{Path: dataDir, State: state}).Exchanges()})
	f.readKits(state)
}

// placedAt returns the state in a data directory, or nil.
func (f Facts) placedAt(dir string) *Placed {
	if i := slices.IndexFunc(f.Placed, func(p Placed) bool { return f.realPath(p.DataDir) == f.realPath(dir) }); i >= 0 {
		return &f.Placed[i]
	}
	return nil
}

// layoutInPlace prefers PGDATA. A tag of another major version may have brought a new one, which is empty.
func layoutInPlace(a Request, f Facts) Layout {
	dir := a.DataDir
	if !f.hasData(dir) && f.placedAt(dir) == nil && len(f.Placed) == 1 {
		dir = f.Placed[0].DataDir
	}
	return Layout{DataDir: dir, StateDir: datadir.StateInPlace(dir)}
}

// Fitness says what may run on the volume of a node in place.
type Fitness struct {
	NoNode  string // why the node must not run
	NoPlain string // why the plain server must not
	// Script: the image's own script may run, which creates a database in an empty directory.
	Script bool
}

// FitnessInPlace judges the volume. fills means that a restore or a standby cluster is ordered.
func (l Layout) FitnessInPlace(a Request, f Facts, fills bool) Fitness {
	neither := func(why string) Fitness { return Fitness{NoNode: why, NoPlain: why} }
	d, placed := f.dataAt(l.DataDir), f.placedAt(l.DataDir)
	if err := a.checkShellSafe(l.DataDir); err != nil {
		return neither(err.Error())
	}
	for _, state := range f.States {
		if d == nil || f.Used[state] == "" || f.realPath(f.Used[state]) == f.realPath(l.DataDir) {
			return neither("this volume belongs to a cluster of its own, whose state is in " + state + ": " + origin.PutOverrideBack)
		}
	}
	switch {
	case placed != nil && placed.Exchanges:
		return Fitness{NoPlain: "a restore or an upgrade has not finished, or the server follows another", Script: d != nil}
	case d == nil:
		return l.fitnessWithoutData(f, placed != nil, fills)
	case d.Major == a.Major && d.Standby:
		return Fitness{NoNode: "it has standby.signal or recovery.signal: restart the container when its recovery has ended", Script: true}
	case d.Major == a.Major:
		return Fitness{Script: true}
	}
	verdict := Fitness{NoPlain: majorMismatch(a, []Data{*d}), Script: true} // some images' scripts upgrade the data
	if majorNumber(d.Major) > majorNumber(a.Major) || !slices.Contains(f.Kits[l.StateDir], d.Major) {
		verdict.NoNode = verdict.NoPlain
	}
	return verdict
}

func (l Layout) fitnessWithoutData(f Facts, hasState, fills bool) Fitness {
	empty := l.DataDir + " has no database"
	switch {
	case len(f.Data) > 0:
		why := empty + ", but " + describeData(f.Data) + ": set PGDATA to that, or move it away"
		return Fitness{NoNode: why, NoPlain: why}
	case fills && f.missesLegacyMount(l.DataDir):
		why := l.DataDir + " " + f.mountOf(l.DataDir).ephemeralReason() + ", so it gets no data: set PGDATA to " + legacyVolumeRoot + ", where your volume is"
		return Fitness{NoNode: why, NoPlain: why}
	case fills:
		return Fitness{NoPlain: empty + " yet"}
	case hasState:
		why := empty + ", but has had one: restore a backup or, to begin empty, delete " + filepath.Dir(l.StateDir)
		return Fitness{NoNode: why, NoPlain: why}
	}
	return Fitness{NoNode: empty, Script: true}
}

// missesLegacyMount reports whether the user's volume is mounted as for version 17, and a later image has its data beside that.
func (f Facts) missesLegacyMount(dataDir string) bool {
	legacy := findMount(f.Mounts, legacyVolumeRoot)
	return legacy.Point == legacyVolumeRoot && legacy.ephemeralReason() == "" && f.mountOf(dataDir).ephemeralReason() != ""
}
