// SPDX-License-Identifier: Apache-2.0

package origin

import (
	"path/filepath"
	"slices"
	"strconv"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// When a cluster takes over a single server's data, that moves to another directory on the volume. If the old container
// were started again, it would run initdb in the empty directory, and serve an empty database. So the directory gets a
// guard: a few files that look like a database to an image's entrypoint, and make Postgres exit with a message that
// says what to do.

// The files of a guard. PG_VERSION keeps an image's entrypoint from running initdb. It has the image's own major version,
// because some entrypoints upgrade or delete a directory of any other. Postgres then reads autoFile, whatever its
// config_file, and quotes the invalid value as it exits.
const (
	NoteFile    = "moved.txt"
	versionFile = "PG_VERSION"
	configFile  = "postgresql.conf"
	autoFile    = "postgresql.auto.conf"
)

// replacedLast are the guard's files that the returning data replaces, in that order. The error lasts until the end.
var replacedLast = []string{configFile, versionFile, autoFile}

// PutOverrideBack is the way out for a single server on a member's volume.
const PutOverrideBack = "Put the override file back, and run docker compose up -d. " +
	"To return to a single server, then run pgquorum leave on the node that has this volume"

const wayOut = "THIS DATABASE IS IN A PGQUORUM CLUSTER. Do not empty this volume. " + PutOverrideBack

// LeaveNote precedes a move of the data, so that dir is never empty, which initdb would accept.
func LeaveNote(dir, dataDir string) error {
	return durable.WriteFile(filepath.Join(dir, NoteFile), []byte("pgquorum keeps the database in "+dataDir+", on the same volume.\n"+wayOut+".\n"))
}

// Guard makes a server of this major version that starts on dir fail with the way out. It replaces no file of a server,
// and brings an earlier guard up to date.
func Guard(dir, dataDir string, major int) error {
	if hasDatabase(dir) {
		return nil
	}
	wasGuarded := Guarded(dir)
	if err := LeaveNote(dir, dataDir); err != nil {
		return err
	}
	for _, f := range []struct{ name, text string }{
		{autoFile, "port = '" + wayOut + "'\n"}, {configFile, "# See " + NoteFile + ".\n"}, {versionFile, strconv.Itoa(major) + "\n"},
	} {
		path := filepath.Join(dir, f.name)
		mayBeOutdated := wasGuarded && f.name == versionFile
		if fsinfo.HasEntry(path) && !mayBeOutdated {
			continue
		}
		if err := durable.WriteFile(path, []byte(f.text)); err != nil {
			return err
		}
	}
	return nil
}

// RemoveOtherGuards follows MoveBack. It removes the guards that the data has not replaced: the one where it came from,
// and those for other major versions. It can be repeated.
func RemoveOtherGuards(recorded string) error {
	dirs, _ := filepath.Glob(VolumeRoot + "/[0-9]*/*") // the pattern is valid
	for _, dir := range append(dirs, recorded) {
		if dir == "" || !Guarded(dir) {
			continue
		}
		for _, name := range []string{versionFile, configFile, autoFile, NoteFile} { // the note marks the others as ours
			if err := durable.Remove(filepath.Join(dir, name)); err != nil {
				return err
			}
		}
	}
	return nil
}

// Guarded reports whether dir has a guard in place of a database.
func Guarded(dir string) bool {
	return fsinfo.HasEntry(filepath.Join(dir, NoteFile)) && !hasDatabase(dir)
}

func isGuardFile(name string) bool { return name == NoteFile || slices.Contains(replacedLast, name) }

func hasDatabase(dir string) bool { return fsinfo.HasEntry(filepath.Join(dir, "global")) }
