// SPDX-License-Identifier: Apache-2.0

package origin

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// A cluster that replaces a single server moves that server's data into a node's data directory. This file remembers
// where it came from, so that `pgquorum leave` can move it back. Meanwhile that directory holds a guard: stand-ins for
// PG_VERSION and the configuration files, which make a server exit. The data replaces those last, so no server starts
// on half of it.

const recordFile = "origin.json"

// Origin is where the single server had its data.
type Origin struct {
	Dir string `json:"dir"`           // stored relative to the state directory: the volume may get another mount point
	UID int    `json:"uid,omitempty"` // of the data; zero: the node's user
}

// Load returns the origin of a node's data. Its Dir is empty if there is none.
func Load(stateDir string) (o Origin, err error) {
	text, err := os.ReadFile(filepath.Join(stateDir, recordFile))
	if errors.Is(err, fs.ErrNotExist) {
		return o, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &o)
	}
	if err != nil {
		return Origin{}, fmt.Errorf("read %s: %w", filepath.Join(stateDir, recordFile), err)
	}
	o.Dir = filepath.Join(stateDir, o.Dir)
	return o, nil
}

// Save records the origin.
func (o Origin) Save(stateDir string) (err error) {
	if o.Dir, err = filepath.Rel(stateDir, o.Dir); err != nil {
		return err
	}
	text, err := json.Marshal(o)
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(stateDir, recordFile), text)
}

// CheckLeftBehind is for the gateway that has taken a server's place, with that server's PGDATA. A database there means
// that init has guessed the wrong mount, and that the nodes would serve an empty one.
func CheckLeftBehind(dir string) error {
	if dir == "" || !hasDatabase(dir) {
		return nil
	}
	return fmt.Errorf("the server's database is still in %s, where no node has it: go back as init has printed, "+
		"put that directory on a named volume, add PGDATA=%[1]s to the service's environment, and repeat init", dir)
}

// CheckMoveBack returns an error if MoveBack would have to replace anything but the guard.
func CheckMoveBack(dataDir, dir string) error {
	_, err := namesToMove(dataDir, dir)
	return err
}

func namesToMove(dataDir, dir string) (names []string, err error) {
	entries, err := os.ReadDir(dataDir)
	if dataDir == dir || errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if path := filepath.Join(dir, e.Name()); fsinfo.HasEntry(path) && !isGuardFile(e.Name()) {
			return nil, fmt.Errorf("%s is in the way of the data: move it away", path)
		}
		names = append(names, e.Name())
	}
	// Other names have the index -1, and so come first.
	slices.SortStableFunc(names, func(a, b string) int { return slices.Index(replacedLast, a) - slices.Index(replacedLast, b) })
	return names, err
}

// MoveBack moves a stopped data directory's entries to dir, on the same volume. It can be repeated after an interruption.
func MoveBack(dataDir, dir string) error { return moveBack(dataDir, dir, durable.Rename) }

func moveBack(dataDir, dir string, rename func(from, to string) error) error {
	if dataDir == dir {
		return nil
	}
	if hasDatabase(dataDir) { // so none of replacedLast has moved, and a missing one would leave the guard's in force
		for _, name := range []string{configFile, autoFile} {
			if path := filepath.Join(dataDir, name); !fsinfo.HasEntry(path) {
				if err := durable.WriteFile(path, nil); err != nil {
					return err
				}
			}
		}
	}
	names, err := namesToMove(dataDir, dir)
	if err == nil {
		err = durable.Mkdir(dir, 0o700)
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := rename(filepath.Join(dataDir, name), filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return durable.Remove(filepath.Join(dir, NoteFile), dataDir)
}
