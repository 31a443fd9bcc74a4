// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
)

// Every node keeps the archive progress, how far the archive of the user's archive_command is complete, in a file.
// After a restart or a promotion, it tells which WAL may still have to be sent.

const stateFile = "archived.json"

// LoadProgress returns the archive progress that a node last saved. The zero value, also returned for a corrupt file,
// makes the node archive all its WAL again.
func LoadProgress(stateDir string) (a cluster.Archived) {
	text, err := os.ReadFile(filepath.Join(stateDir, stateFile))
	if err != nil || json.Unmarshal(text, &a) != nil {
		return cluster.Archived{}
	}
	return a
}

func (k *Reconciler) saveProgress() error {
	if k.archived == k.stored {
		return nil
	}
	path := filepath.Join(k.stateDir, stateFile)
	text, err := json.Marshal(k.archived)
	if k.archived == (cluster.Archived{}) {
		err = durable.Remove(path)
	} else if err == nil {
		err = durable.WriteFile(path, text)
	}
	if err == nil {
		k.stored = k.archived
	}
	return err
}
