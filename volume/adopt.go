// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// To adopt a single server's data is to move it into the node's data directory. It may lie in the root of a volume,
// which cannot be renamed, so it moves entry by entry. A crash must not leave two halves that look like databases:
//
//  1. A journal with all names is written to DATADIR.adopting.
//  2. A note is left in the old directory, so that it is never empty, which initdb would accept.
//  3. The entries are renamed into DATADIR.adopting, PG_VERSION first, and that is renamed to DATADIR.
//  4. The old directory gets a guard, files that make a server exit with an explanation. The journal is deleted.
//
// The next start resumes from the journal. If the entries cannot be moved, the journal is reversed, and they go back.

const (
	// adoptingSuffix marks a data directory while existing data is moved into it.
	adoptingSuffix = ".adopting"
	// journalFile is in that directory until the move is complete.
	journalFile = "pgquorum-adopt.json"
	versionFile = "PG_VERSION"
	// pidFileDelay is longer than a server takes from reading PG_VERSION to writing postmaster.pid.
	pidFileDelay = 250 * time.Millisecond
)

// journal lists the entries to move. It is written before the move begins.
type journal struct {
	From  string   `json:"from"`
	Names []string `json:"names"`
	Back  bool     `json:"back,omitempty"` // the move has failed, and is being undone
}

// Adopt moves existing data to this node's data directory. It only renames within one volume, so it needs no space and
// little time. After an error everything is where it was, or will be after ResumeMove.
func Adopt(a Request, l Layout, from string) error {
	if err := adopt(a, l, from); err != nil {
		return fmt.Errorf("adopt the data in %s: %w", from, err)
	}
	return nil
}

func adopt(a Request, l Layout, from string) error {
	if err := resume(l.DataDir); err != nil {
		return err
	}
	f, err := Inspect(a)
	if err != nil || f.hasData(l.DataDir) {
		return err
	}
	if err := l.CheckAdoptable(a, from); err != nil { // another container may have started on the data since the last check
		return err
	}
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	j := journal{From: from}
	for _, e := range entries {
		if e.Name() != origin.NoteFile && !l.staysBehind(f, filepath.Join(from, e.Name())) {
			j.Names = append(j.Names, e.Name())
		}
	}
	to := l.DataDir + adoptingSuffix
	if err := durable.Mkdir(to, 0o700); err != nil {
		return err
	}
	if err := j.write(to); err != nil {
		return err
	}
	return j.run(f, l.DataDir)
}

// staysBehind reports whether an entry in a volume's root is not part of the data directory there.
func (l Layout) staysBehind(f Facts, path string) bool {
	others := slices.ContainsFunc(f.Data, func(d Data) bool { return config.Inside(d.Path, path) })
	return filepath.Base(path) == "lost+found" || filepath.Base(path) == origin.NodeDir || others || config.Inside(l.DataDir, path) || config.Inside(l.StateDir, path) || isMountPoint(f.Mounts, path)
}

// MoveInterrupted reports whether a move of old data into this directory was interrupted.
func MoveInterrupted(dataDir string) bool {
	_, errBefore := os.Lstat(filepath.Join(dataDir+adoptingSuffix, journalFile))
	_, errAfter := os.Lstat(filepath.Join(dataDir, journalFile)) // the last rename takes the journal along
	return !isNotExist(errBefore) || errAfter == nil
}

// ResumeMove completes an interrupted move, or undoes it. Call it before anything searches for data.
func ResumeMove(dataDir string) error {
	if err := resume(dataDir); err != nil {
		return fmt.Errorf("resume the interrupted adoption of old data: %w", err)
	}
	return nil
}

func resume(dataDir string) error {
	text, err := os.ReadFile(filepath.Join(dataDir+adoptingSuffix, journalFile))
	if isNotExist(err) {
		return finishMove(dataDir)
	}
	var j journal
	if err == nil {
		err = json.Unmarshal(text, &j)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", journalFile, err)
	}
	return j.run(Facts{}, dataDir)
}

// finishMove does what is left of a move that was interrupted after its last rename. The data is complete, so a
// damaged journal stops nothing.
func finishMove(dataDir string) error {
	path := filepath.Join(dataDir, journalFile)
	var j journal
	if text, err := os.ReadFile(path); err == nil && json.Unmarshal(text, &j) == nil {
		major := kit.DataMajor(dataDir) // only data of the image's version is adopted
		if err := origin.Guard(j.From, dataDir, major); err != nil && !isNotExist(err) {
			return err
		}
	}
	return durable.Remove(path)
}

func (j journal) write(dir string) error {
	text, err := json.Marshal(j)
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(dir, journalFile), text)
}

// run moves what has not been moved yet. After an error it moves everything back.
func (j journal) run(f Facts, dataDir string) error {
	to := dataDir + adoptingSuffix
	var why error
	if !j.Back {
		if why = origin.LeaveNote(j.From, dataDir); why == nil {
			why = j.moveForward(f, to)
		}
		if why == nil {
			why = durable.Remove(dataDir) // it is empty, or this fails
		}
		if why == nil {
			if err := durable.Rename(to, dataDir); err != nil {
				return err
			}
			return finishMove(dataDir)
		}
		j.Back = true
		if err := j.write(to); err != nil {
			return errors.Join(why, err)
		}
	}
	names := slices.Clone(j.Names)
	slices.SortFunc(names, func(a, b string) int { return versionFileLast(a) - versionFileLast(b) })
	if err := renameAll(names, to, j.From); err != nil {
		return errors.Join(why, err)
	}
	err := durable.Remove(filepath.Join(j.From, origin.NoteFile), filepath.Join(to, journalFile))
	if err == nil {
		err = durable.Remove(to)
	}
	return errors.Join(why, err)
}

// versionFileLast sorts PG_VERSION behind everything else. No server starts without it.
func versionFileLast(name string) int {
	if name == versionFile {
		return 1
	}
	return 0
}

// moveForward moves PG_VERSION first, so that no server can start on the data. One that started just before has written
// postmaster.pid after pidFileDelay.
func (j journal) moveForward(f Facts, to string) error {
	if err := renameAll([]string{versionFile}, j.From, to); err != nil {
		return err
	}
	if _, err := os.Lstat(filepath.Join(j.From, "global")); err == nil {
		time.Sleep(pidFileDelay)
		if _, err := os.Lstat(filepath.Join(j.From, "postmaster.pid")); !isNotExist(err) {
			return errors.New("a server has just been started on it: stop its container (docker ps --filter volume=" + f.mountOf(j.From).volumeName() + ")")
		}
	}
	return renameAll(j.Names, j.From, to)
}

// renameAll moves the entries that are still in from. It never replaces anything.
func renameAll(names []string, from, to string) error {
	for _, name := range names {
		old, now := filepath.Join(from, name), filepath.Join(to, name)
		_, errOld := os.Lstat(old)
		_, errNow := os.Lstat(now)
		switch {
		case isNotExist(errOld):
			continue // moved already, or removed by another process
		case errOld != nil:
			return errOld
		case !isNotExist(errNow):
			return fmt.Errorf("both %s and %s are there", old, now)
		}
		if err := durable.Rename(old, now); err != nil {
			return err
		}
	}
	return nil
}
