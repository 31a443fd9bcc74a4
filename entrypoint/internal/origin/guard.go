// SPDX-License-Identifier: Apache-2.0

package origin

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/pgquorum/pgquorum/durable"
)

// The files of a guard. PG_VERSION keeps an image's entrypoint from running initdb. Postgres then reads autoFile, whatever
// its config_file, and quotes the invalid value as it exits.
const (
	NoteFile    = "moved.txt"
	versionFile = "PG_VERSION"
	configFile  = "postgresql.conf"
	autoFile    = "postgresql.auto.conf"
)

// replacedLast are the guard's files that the returning data replaces, in that order. The error lasts until the end.
var replacedLast = []string{configFile, versionFile, autoFile}

const wayOut = "THIS DATABASE IS IN A PGQUORUM CLUSTER. Do not empty this volume. Put the override file back, and run docker compose up -d. " +
	"To return to a single server, then run pgquorum leave on the node that has this volume"

// LeaveNote precedes a move of the data, so that dir is never empty, which initdb would accept.
func LeaveNote(dir, dataDir string) error {
	return durable.WriteFile(filepath.Join(dir, NoteFile), []byte("pgquorum keeps the database in "+dataDir+", on the same volume.\n"+wayOut+".\n"))
}

// Guard makes a server that starts on dir fail with the way out. It replaces no file of a server.
func Guard(dir, dataDir string) error {
	if hasDatabase(dir) {
		return nil
	}
	if err := LeaveNote(dir, dataDir); err != nil {
		return err
	}
	for _, f := range []struct{ name, text string }{
		{autoFile, "port = '" + wayOut + "'\n"}, {configFile, "# See " + NoteFile + ".\n"}, {versionFile, "moved\n"},
	} {
		if path := filepath.Join(dir, f.name); !exists(path) {
			if err := durable.WriteFile(path, []byte(f.text)); err != nil {
				return err
			}
		}
	}
	return nil
}

// Guarded reports whether dir has a guard in place of a database.
func Guarded(dir string) bool { return exists(filepath.Join(dir, NoteFile)) && !hasDatabase(dir) }

func isGuardFile(name string) bool { return name == NoteFile || slices.Contains(replacedLast, name) }

func hasDatabase(dir string) bool { return exists(filepath.Join(dir, "global")) }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
