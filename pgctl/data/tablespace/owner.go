// SPDX-License-Identifier: Apache-2.0

package tablespace

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// CREATE TABLESPACE gives every node the same path. If that is one shared mount, a standby replays into the primary's
// files and corrupts them, and Postgres does not notice. So each node "claims" its directories with a file that names
// it (PROTOCOL 8.7.b).
//
// A standby that finds another node's claim must stop, while the primary overwrites it. For a tablespace that has just
// been created, a standby waits a moment before it claims, so that the primary's claim comes first. An incarnation is
// the random id of a node's volume.
//
// A directory that matches cloneDirName was made by this node for a clone, under a unique name, and needs no claim.

// owner is the content of the small file that says which node uses a tablespace directory. It lies beside the
// directory that Postgres creates there, so that DROP TABLESPACE and backups do not touch it.
type owner struct {
	Node        cluster.NodeName    `json:"node"`
	Incarnation cluster.Incarnation `json:"incarnation"`
	System      cluster.SystemID    `json:"system"`
	Tablespace  uint32              `json:"tablespace"`
}

func ownerFile(path string) string { return filepath.Join(path, "pgquorum.owner") }

func (k *Manager) owner(l Link, d dataDirInfo) owner {
	return owner{Node: k.opt.Node, Incarnation: k.opt.Incarnation, System: d.system, Tablespace: l.OID}
}

// ownedByUs reports whether this node has claimed a directory for one of its tablespaces. Replay may also link a
// dropped tablespace that had the same location.
func (k *Manager) ownedByUs(o owner, path string, d dataDirInfo, links []Link) bool {
	return slices.ContainsFunc(links, func(l Link) bool { return l.Path == path && o == k.owner(l, d) })
}

// ownedByPeer reports whether another node of the same cluster uses the directory. A node whose volume was wiped has a
// new incarnation and the same name.
func (k *Manager) ownedByPeer(o owner, d dataDirInfo) bool {
	return o.System == d.system && o.Incarnation != k.opt.Incarnation && o.Node != k.opt.Node && o != owner{}
}

// readOwner returns the zero owner when no node has claimed the directory, or when one is just writing its claim.
func readOwner(path string) (o owner, err error) {
	text, err := os.ReadFile(ownerFile(path))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return o, nil
	}
	if err != nil {
		return o, fmt.Errorf("read tablespace owner file: %w", err)
	}
	if json.Unmarshal(text, &o) != nil {
		return owner{}, nil //nolint:nilerr // the file is incomplete, because it is being written
	}
	return o, nil
}

func sharedDirError(l Link, o owner) error {
	return fmt.Errorf("tablespace %d: %s uses the same directory %s: mount a volume of its own there on each node", l.OID, o.Node, l.Path)
}

// Inspection is the result of Inspect.
type Inspection struct {
	Defect string // a problem that needs an operator
	Unfit  bool   // this standby must stop at once, because it writes into another node's files
}

// primaryClaimGrace is how long a standby waits for the primary to claim a new directory.
const primaryClaimGrace = 3 * time.Second

// Inspect claims each tablespace directory for this node. If two nodes share one, the primary keeps it and the standby
// must stop.
func (k *Manager) Inspect() (Inspection, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	links, err := Links(k.opt.DataDir)
	if err != nil {
		return Inspection{}, err
	}
	// known has the links as of the last call, so that created and dropped tablespaces show.
	before := k.known
	k.known, k.claimPending = linkSet(links), false
	if len(links)+len(before) == 0 {
		return Inspection{}, nil
	}
	d, err := readDataDirInfo(k.opt.DataDir)
	if err != nil {
		return Inspection{}, err
	}
	for l := range before {
		if !k.known[l] {
			k.cleanDropped(l, d)
		}
	}
	_, err = os.Lstat(filepath.Join(k.opt.DataDir, "standby.signal"))
	standby := err == nil
	var seen Inspection
	var troubles []string
	for _, l := range links {
		fresh := before != nil && !before[l]
		err := k.inspectLink(l, d, links, standby, fresh)
		if errors.Is(err, errClaimPending) {
			delete(k.known, l) // so that it is still fresh next time
			k.claimPending, err = true, nil
		}
		if err == nil {
			// Lost says why a path is not on a volume.
			if why := k.opt.Lost(l.Path); why != "" {
				troubles = append(troubles, fmt.Sprintf("tablespace %d in %s %s: mount a volume there, one node at a time", l.OID, l.Path, why))
			}
			continue
		}
		troubles = append(troubles, err.Error())
		if _, ok := errors.AsType[mustStopError](err); ok {
			delete(k.known, l) // so that it is reported again until the standby has stopped
			seen.Unfit = true
		}
	}
	seen.Defect = strings.Join(troubles, "; ")
	return seen, nil
}

// errClaimPending means that the primary may be about to claim the directory.
var errClaimPending = errors.New("the directory is not claimed yet")

// mustStopError is a reason why a standby must stop.
type mustStopError struct{ error }

// inspectLink checks one directory, and claims it if it may. fresh means that the link has appeared while this node was
// watching.
func (k *Manager) inspectLink(l Link, d dataDirInfo, links []Link, standby, fresh bool) error {
	if _, err := os.Stat(filepath.Join(l.Path, d.version)); errors.Is(err, fs.ErrNotExist) {
		return errors.New(missingMessage(l, d))
	}
	if cloneDirName.MatchString(l.Path) {
		return nil // no other node can use it
	}
	o, err := readOwner(l.Path)
	if err != nil || k.ownedByUs(o, l.Path, d, links) {
		return err
	}
	var trouble error
	if k.ownedByPeer(o, d) {
		trouble = sharedDirError(l, o)
	} else if standby && fresh {
		trouble = checkNoStaleFiles(l, d, k.linkedAt(l))
	}
	switch {
	case trouble != nil && standby:
		return mustStopError{trouble}
	case standby && fresh && time.Since(k.linkedAt(l)) < primaryClaimGrace:
		return errClaimPending
	}
	return errors.Join(trouble, k.owner(l, d).write(l))
}

func (o owner) write(l Link) error {
	text, err := json.Marshal(o)
	if err != nil {
		return err
	}
	return durable.WriteFile(ownerFile(l.Path), text)
}

// ReclaimAfterRewind claims the directories again: pg_rewind has copied the source's owner files.
func (k *Manager) ReclaimAfterRewind() error {
	links, err := Links(k.opt.DataDir)
	if err != nil || len(links) == 0 {
		return err
	}
	d, err := readDataDirInfo(k.opt.DataDir)
	for _, l := range links {
		if err == nil && !cloneDirName.MatchString(l.Path) {
			err = k.owner(l, d).write(l)
		}
	}
	return err
}

// cleanDropped removes our files from the directory of a dropped tablespace. If its version directory still exists, it
// was not dropped: replay is recreating the link of an earlier CREATE TABLESPACE.
func (k *Manager) cleanDropped(l Link, d dataDirInfo) {
	if fsinfo.HasEntry(filepath.Join(l.Path, d.version)) {
		return
	}
	if o, err := readOwner(l.Path); err == nil && o == k.owner(l, d) {
		_ = durable.Remove(ownerFile(l.Path))
	}
	if cloneDirName.MatchString(l.Path) {
		_ = os.Remove(l.Path) // only when it is empty
	}
}
