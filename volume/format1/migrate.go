// SPDX-License-Identifier: Apache-2.0

package format1

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/fsm"
)

// A cluster derives the passwords of its roles from the seed, a value in raft's state. Release 950565f had no seed, and
// derived them from PGQUORUM_SECRET. Before raft starts on such a volume, this file adds a seed that holds those
// passwords: to each snapshot, and to the genesis, the cluster's first state. The nodes do so without talking to each
// other, so all must use the same secret.

// ErrSecret means that a volume has run with another secret than this node has.
var ErrSecret = errors.New("PGQUORUM_SECRET is not the secret that this volume ran with under release 950565f, and its first start with this version needs that one")

// Migrate adds the seed to every state in a state directory that lacks one, and reports whether there was any. secrets
// are those that the node knows, its own first. Each file is replaced atomically and gets the same seed every time, so
// after a kill the next start does the rest.
func Migrate(stateDir string, secrets ...string) (migrated bool, err error) {
	seed := sync.OnceValues(func() (string, error) {
		secret, err := oldSecret(stateDir, secrets)
		if err != nil {
			return "", err
		}
		return newSeed(secret)
	})
	err = editStates(stateDir, func(s *cluster.State) (changed bool, err error) {
		if s.Seed != "" {
			return false, nil
		}
		s.Seed, err = seed()
		migrated = true
		return err == nil, err
	})
	if err != nil {
		return false, fmt.Errorf("migrate the state of format 1: %w", err)
	}
	return migrated, nil
}

// oldSecret returns the secret that the volume last ran with. A node that was down while the others migrated and
// rotated their secret would otherwise compute a different seed. The old CA certificate identifies it: that is replaced
// only after the migration, when Postgres starts.
func oldSecret(stateDir string, secrets []string) (string, error) {
	secrets = slices.DeleteFunc(slices.Clone(secrets), func(s string) bool { return s == "" })
	if len(secrets) == 0 {
		return "", ErrSecret
	}
	path := filepath.Join(stateDir, "pg", "root.crt")
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	block, _ := pem.Decode(text)
	if block == nil { // Postgres has never started here, or a power cut has emptied the file
		return secrets[0], nil
	}
	authority, err := x509.ParseCertificate(block.Bytes)
	for _, secret := range secrets {
		if err == nil && derivedFrom(authority, secret) {
			return secret, nil
		}
	}
	return "", fmt.Errorf("%w: give it as PGQUORUM_SECRET_ALSO. If it is lost: move this volume aside if the others serve; "+
		"if none does, delete %s on all of them", ErrSecret, path)
}

// genesis is genesis.json as release 950565f wrote it.
type genesis struct {
	ClusterID string          `json:"cluster_id"`
	State     json.RawMessage `json:"state,omitempty"`
}

// editStates calls edit for each replicated state in a state directory, and writes back the changed ones. Damaged files
// are left for the node to report.
func editStates(stateDir string, edit func(*cluster.State) (changed bool, err error)) error {
	encoded := func(data []byte) ([]byte, error) {
		state, store, _ := bytes.Cut(data, []byte("\n"))
		s, err := cluster.DecodeState(state)
		if err != nil {
			return nil, nil //nolint:nilerr // damaged, or of a node that joined: it has no genesis of its own
		}
		if changed, err := edit(s); !changed {
			return nil, err
		}
		return fsm.Join(s.Encode(), store), nil
	}
	if err := raft.EditSnapshots(filepath.Join(stateDir, "raft"), encoded); err != nil {
		return err
	}
	path := filepath.Join(stateDir, "genesis.json")
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var g genesis
	if json.Unmarshal(text, &g) != nil {
		return nil //nolint:nilerr // missing or damaged
	}
	g.State, err = encoded(g.State)
	if g.State == nil {
		return err
	}
	if text, err = json.Marshal(g); err != nil {
		return err
	}
	return durable.WriteFile(path, text)
}
