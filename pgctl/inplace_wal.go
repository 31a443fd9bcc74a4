// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"encoding/json"
	"os"
	"path/filepath"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A slot would stay in the data when the node is removed, and keep all WAL until the disk is full. So a node in place
// keeps the WAL that its backups lack by wal_keep_size, in a file that the plain server does not read (PROTOCOL 27.3).
// That is a distance and not a position, so it has to follow the backups.

// keptWALFile has the keptFrom of the last start, which cannot wait for a report of the backups.
const keptWALFile = "kept-wal.json"

// keptFrom is where the WAL begins that the backups may lack.
type keptFrom struct {
	System cluster.SystemID `json:"system,string"`
	LSN    cluster.LSN      `json:"lsn"`
}

// walSetting is wal_keep_size, in bytes.
type walSetting interface {
	KeptWAL() uint64
	KeepWAL(bytes uint64) error
}

// walKeeper moves wal_keep_size.
type walKeeper struct {
	dataDir, file string
	space         func() (cluster.Space, error)
	setting       walSetting

	mu           sync.Mutex
	from, stored keptFrom
	segment      uint64 // bytes
}

func newWALKeeper(dataDir, file string, space func() (cluster.Space, error), setting walSetting) *walKeeper {
	k := &walKeeper{dataDir: dataDir, file: file, space: space, setting: setting}
	if text, err := os.ReadFile(file); err == nil && json.Unmarshal(text, &k.stored) == nil {
		k.from = k.stored
	}
	return k
}

// beforeStart sets the value for the first checkpoint, which crash recovery makes before anybody can ask the server.
func (k *walKeeper) beforeStart() error {
	control, err := wal.ReadControl(k.dataDir)
	if err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.from.System != control.SystemID { // the backups of other data begin with a base backup
		k.from = keptFrom{control.SystemID, control.Redo}
	}
	k.segment = uint64(control.WALSegmentSize)
	behind := k.sizeOfWAL()
	if control.State == wal.StateShutDown { // otherwise the WAL may reach far beyond the checkpoint
		behind = min(behind, k.behind(control.Checkpoint))
	}
	return k.setting.KeepWAL(k.toKeep(behind))
}

// advance follows the end of the backups, which is zero while it is not known, and that of the WAL.
func (k *walKeeper) advance(archived, end cluster.LSN) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if archived != 0 {
		k.from.LSN = archived
	}
	// It shrinks only once the backups have caught up, or a bulk load would cause a reload each second.
	keep, least := k.toKeep(k.behind(end)), k.toKeep(0)
	if keep > k.setting.KeptWAL() || keep == least || k.isBounded(k.setting.KeptWAL()) {
		if err := k.setting.KeepWAL(keep); err != nil {
			return err
		}
	}
	isStale := k.stored.System != k.from.System || k.from.LSN < k.stored.LSN || uint64(k.from.LSN-k.stored.LSN) > least/4
	if !isStale {
		return nil
	}
	text, _ := json.Marshal(k.from) // plain values
	if err := durable.WriteFile(k.file, text); err != nil {
		return err
	}
	k.stored = k.from
	return nil
}

func (k *walKeeper) behind(end cluster.LSN) uint64 { return uint64(end - min(end, k.from.LSN)) }

func (k *walKeeper) sizeOfWAL() uint64 {
	segments, _ := os.ReadDir(filepath.Join(k.dataDir, "pg_wal")) // the server reports an error
	return uint64(len(segments)) * k.segment
}

// toKeep is bounded like the slot of an absent member (PROTOCOL 12.4).
func (k *walKeeper) toKeep(behind uint64) uint64 {
	space, _ := k.space() // without it, the volume counts as a large one
	most := behind * 2
	if space.Known && behind > 0 {
		most = space.MaxRetainedWAL(min(behind, k.sizeOfWAL()), false)
	}
	return conf.WALToKeep(behind, most, space.Size)
}

// isBounded reports whether the disk can no longer spare so much WAL.
func (k *walKeeper) isBounded(kept uint64) bool { return k.toKeep(kept) < kept }
