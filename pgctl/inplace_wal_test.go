// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

type keptBytes struct{ bytes uint64 }

func (k *keptBytes) KeptWAL() uint64 { return k.bytes }

func (k *keptBytes) KeepWAL(bytes uint64) error {
	k.bytes = bytes
	return nil
}

// TestWALKeeperFollowsBackups: the value grows while the backups lag, also in the next process, and shrinks afterwards.
func TestWALKeeperFollowsBackups(t *testing.T) {
	const gb = 1 << 30
	dir, setting := t.TempDir(), &keptBytes{}
	open := func() *walKeeper {
		return newWALKeeper(dir, filepath.Join(dir, keptWALFile), func() (cluster.Space, error) { return cluster.Space{}, nil }, setting)
	}
	for _, step := range []struct{ archived, end, least, most uint64 }{
		{5 * gb, 5 * gb, gb / 2, gb / 2}, {5 * gb, 7 * gb, 2 * gb, 3 * gb}, {0, 9 * gb, 4 * gb, 5 * gb}, {9 * gb, 9 * gb, gb / 2, gb / 2},
	} {
		if err := open().advance(cluster.LSN(step.archived), cluster.LSN(step.end)); err != nil || setting.bytes < step.least || setting.bytes > step.most {
			t.Fatalf("%+v: %d bytes are kept: %v", step, setting.bytes, err)
		}
	}
}
