// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// This file decides what becomes of a database that is on the volume before pgquorum starts. A standalone server uses
// it where it is. A node may adopt it: the cluster begins with that data, which moves into the node's data directory.
// For that it must be a cleanly shut down primary of the image's major version, and contain nothing that a move would
// break. In any doubt nothing is changed, and the result is a message that tells the operator what to do.

// bitnamiBinDir is where Bitnami's images have their binaries. In those with repmgr, PID 1 exits without shutting
// Postgres down.
const bitnamiBinDir = "/opt/bitnami/postgresql/bin/"

// Data describes a data directory, as far as that decides whether it can be moved and started.
type Data struct {
	Path     string
	Major    string // "17", or "9.6"
	SystemID cluster.SystemID
	State    wal.DBState // of the control file
	PIDFile  bool        // postmaster.pid is there: a server runs, or was killed
	Standby  bool
	Backup   bool      // an unstarted base backup: State is that of its source
	Bitnami  bool      // last used by a Bitnami image
	Links    []Link    // its symbolic links: to the WAL, and to tablespaces
	Volumes  []string  // non-empty mount points inside it
	Settings []Setting // commands that contain a path
}

// Link is a symbolic link in a data directory.
type Link struct {
	Name, Target string
	Gone         bool // dangling
}

// Setting is a line of postgresql.conf or postgresql.auto.conf.
type Setting struct{ File, Name, Value string }

// startBlocker returns why Postgres must not start on this data, with the remedy, or "".
func (d Data) startBlocker(a Request, f Facts) string {
	switch {
	case d.Backup && !d.PIDFile && !d.Standby: // a base backup may start, whatever its control file says
	case d.Standby || d.State == wal.StateShutDownInRecovery || d.State == wal.StateInArchiveRecovery:
		return "it is a standby's: take the volume of its primary"
	case (d.State != wal.StateShutDown || d.PIDFile) && d.Bitnami:
		return "it was not shut down cleanly, which docker stop alone does not do with this image: stop this node, start the old container once more, run docker exec CONTAINER " +
			bitnamiBinDir + "pg_ctl stop -D /bitnami/postgresql/data, and then docker stop CONTAINER"
	case d.State != wal.StateShutDown || d.PIDFile:
		listCommand := "docker ps"
		// Otherwise a bind mount, whose host path is unknown here.
		if volume := f.mountOf(d.Path).volumeName(); volume != "" {
			listCommand += " --filter volume=" + volume
		}
		remedy := "stop this node, start the old container once more, and stop it with docker stop"
		if a.Replaces != "" { // Compose has deleted that container
			remedy = "let the plain server recover it: move the override file away, and run docker compose up -d --remove-orphans. " +
				"When it serves, put the file back, and run docker compose up -d"
		}
		return "it was not shut down cleanly: stop the container that runs on it (" + listCommand + "); if there is none, " + remedy
	}
	return ""
}

// moveBlocker returns why this data cannot be moved, or "".
func (d Data) moveBlocker() string {
	if len(d.Volumes) > 0 {
		return d.Volumes[0] + " is a volume of its own, which cannot move with the data: copy its files into the data directory in its place"
	}
	for _, l := range d.Links {
		switch {
		case l.Gone:
			return "its " + l.Name + " points to " + l.Target + ", which is not here: mount it as the old container did"
		case !filepath.IsAbs(l.Target) || config.Inside(l.Target, d.Path):
			return "its link " + l.Name + " points to " + l.Target + ", which would be wrong in another place: move that out of the data directory"
		}
	}
	for _, s := range d.Settings {
		if strings.Contains(s.Value+"/", d.Path+"/") {
			return fmt.Sprintf("%s has %s = '%s', which would be wrong in another place: write the path as it is seen from the data directory, without a leading /", s.File, s.Name, s.Value)
		}
	}
	return ""
}

func majorNumber(major string) int {
	whole, _, _ := strings.Cut(major, ".")
	n, _ := strconv.Atoi(whole)
	return n
}

// AdoptionChoice is what a node does about existing data.
type AdoptionChoice struct {
	Adopt *Data  // offered at bootstrap once it passes the checks
	Waits string // why the node stays inactive
}

// CheckAdoptable returns an error if the cluster cannot begin with this data. It changes nothing. The error may be temporary:
// the old container may still be running.
func (l Layout) CheckAdoptable(a Request, path string) error {
	f, err := Inspect(a)
	if err != nil {
		return err
	}
	d := f.dataAt(path)
	if d == nil {
		return fmt.Errorf("there is no data in %s any more", path)
	}
	why := d.startBlocker(a, f)
	if why == "" && path != l.DataDir {
		why = d.moveBlocker()
	}
	if why != "" {
		return fmt.Errorf("%s: %s", describeData([]Data{*d}), why)
	}
	return nil
}

// ChooseAdoption decides what to do with existing data. adopt is PGQUORUM_ADOPT, and member means that the volume already
// belongs to a cluster.
func (l Layout) ChooseAdoption(a Request, f Facts, adopt, member bool) AdoptionChoice {
	ours, others := l.splitByMajor(a)
	switch {
	case a.Replaces != "" && !member: // PGQUORUM_ADOPT_FROM names the directory
		return l.chooseReplaced(a, f)
	case len(l.Old) == 0: // Old is the data found elsewhere or of another version, if DataDir has none of this one
		return AdoptionChoice{Adopt: f.dataAt(l.DataDir)} // PGQUORUM_ADOPT is about data in another place only
	case len(ours) == 0 && member && majorNumber(others[0].Major) < majorNumber(a.Major):
		return AdoptionChoice{Waits: fmt.Sprintf("%s: this image has Postgres %s, and the binaries of %s are not on the volume: start the image of %s for some minutes, which leaves them there",
			describeData(others[:1]), a.Major, others[0].Major, others[0].Major)}
	case len(ours) == 0:
		return AdoptionChoice{Waits: majorMismatch(a, others)}
	}
	d := ours[0]
	found := describeData(ours) + ": "
	switch {
	case member:
		return AdoptionChoice{Waits: found + "its data directory " + l.DataDir + " is empty: set PGDATA to where the data is, or move it away"}
	case !adopt:
		return AdoptionChoice{Waits: found + "set PGQUORUM_ADOPT=yes to bootstrap the cluster from it (docs/guides/layouts.md#migrate-from-another-cluster), or move it away"}
	case len(ours) > 1:
		return AdoptionChoice{Waits: found + "PGQUORUM_ADOPT takes one: move the others away"}
	case f.mountOf(d.Path).ephemeralReason() != "" && !a.Ephemeral:
		return AdoptionChoice{Waits: found + f.rescueAdvice(a, l, f.mountOf(d.Path))}
	case f.mountOf(d.Path) != f.mountOf(l.DataDir):
		return AdoptionChoice{Waits: found + "it is on another volume than " + l.DataDir + ": mount only its volume, at " + volumeRoot}
	}
	return AdoptionChoice{Adopt: &d}
}

// HasCustomDataDir reports whether the user has set PGDATA, perhaps for a second database on the volume.
func (a Request) HasCustomDataDir() bool {
	return a.Major != "" && a.DataDir != filepath.Join(volumeRoot, a.Major, "docker")
}

// StandaloneDataDir returns the data directory of a standalone server, which uses existing data where it is.
func (l Layout) StandaloneDataDir(a Request, f Facts) (string, error) {
	path, err := l.inPlace(a, f)
	if err == nil {
		err = a.checkShellSafe(path)
	}
	if err != nil {
		return "", err
	}
	return path, nil
}

// inPlace returns the configured directory, unless that lacks data of this version and the volume has some elsewhere. A
// PGDATA that the user has chosen may begin empty beside other data, except on a member's volume.
func (l Layout) inPlace(a Request, f Facts) (string, error) {
	ours, others := l.splitByMajor(a)
	switch {
	case len(l.Old) == 0 || !config.Inside(l.DataDir, volumeRoot) || (a.HasCustomDataDir() && len(f.States) == 0 && !f.hasData(l.DataDir)):
		return l.DataDir, nil
	case len(ours) == 0:
		return "", errors.New(majorMismatch(a, others))
	case len(ours) > 1:
		return "", errors.New(describeData(ours) + ": set PGDATA to one of them")
	}
	return ours[0].Path, nil
}

// splitByMajor separates the data of this image's major version from the others.
func (l Layout) splitByMajor(a Request) (ours, others []Data) {
	for _, d := range l.Old {
		if d.Major == a.Major {
			ours = append(ours, d)
		} else {
			others = append(others, d)
		}
	}
	return ours, others
}

func majorMismatch(a Request, others []Data) string {
	for _, d := range others {
		if a.Major != "" && majorNumber(d.Major) > majorNumber(a.Major) {
			return fmt.Sprintf("%s: this image has Postgres %s, which cannot read it: go back to the image of %s", describeData(others), a.Major, d.Major)
		}
	}
	if a.Major == "" {
		return describeData(others) + ": the version of this image's Postgres is not known, because postgres --version fails: use an image in which it runs"
	}
	last := others[len(others)-1]
	return fmt.Sprintf("%s: this image has Postgres %s: go back to the image of %s, or upgrade it (docs/guides/upgrade.md); if it is not needed, move it away",
		describeData(others), a.Major, last.Major)
}

func describeData(all []Data) string {
	words := make([]string, len(all))
	for i, d := range all {
		words[i] = "data of Postgres " + d.Major + " in " + d.Path
	}
	return "there is " + strings.Join(words, " and ")
}
