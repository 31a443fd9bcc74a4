// SPDX-License-Identifier: Apache-2.0

package node

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
)

// Some facts about a node must survive a crash, and cannot be in raft's log: they concern this volume alone, or are
// needed before raft starts. Each has a small JSON file in the state directory, which lies beside the data directory.
//
// Two of the files are for bootstrap. The offer is what this node has told its peers about itself and its data. The
// genesis is the first replicated state, which all nodes compute from the same offers. Others concern a recovered
// cluster: one that an operator has founded from a single survivor, with `pgquorum recover`.

// stateFiles are the small durable files in a node's state directory.
type stateFiles struct {
	dir        string
	kernelBoot string   // the boot id of the host's kernel
	mark       *walMark // how far the WAL has reached, to notice a reset or an older copy

	mu         sync.Mutex
	promise    cluster.Epoch    // this node never again helps a primary of an older epoch
	floor      cluster.Position // the WAL that it must regain after a rewind or clone, before it counts in an election
	servedHere bool             // a primary ran here under this boot of the host's kernel
	needs      cluster.Program  // the oldest version that may use this volume
	coexisting []string         // recovered clusters alongside which this one has worked
}

type promiseFile struct {
	Epoch cluster.Epoch `json:"epoch"`
}

type servedFile struct {
	KernelBoot string `json:"kernel_boot"`
}

func openStateFiles(dir, kernelBoot string) (*stateFiles, error) {
	s := &stateFiles{dir: dir, kernelBoot: kernelBoot}
	var p promiseFile
	var v servedFile
	for name, into := range map[string]any{"promise": &p, "floor.json": &s.floor, "served.json": &v, "needs.json": &s.needs, "beside.json": &s.coexisting} {
		if err := s.read(name, into); err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, err
		}
	}
	s.promise, s.servedHere = p.Epoch, v.KernelBoot == kernelBoot
	// Create them now: later the disk may be full (PROTOCOL 12.11.f).
	for name, v := range map[string]any{"promise": p, "floor.json": s.floor} {
		if _, err := os.Lstat(filepath.Join(dir, name)); errors.Is(err, os.ErrNotExist) {
			if err := s.rewrite(name, v); err != nil {
				return nil, err
			}
		}
	}
	var err error
	s.mark, err = openWALMark(s)
	return s, err
}

// damagedFix is the remedy when a file on the volume cannot be read.
const damagedFix = "; if the other nodes serve, move the volume of this one aside (docs/guides/troubleshooting.md#a-file-is-damaged)"

func (s *stateFiles) read(name string, into any) error {
	b, err := os.ReadFile(filepath.Join(s.dir, name))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, into); err != nil {
		return fmt.Errorf("%s is damaged: %w%s", filepath.Join(s.dir, name), err, damagedFix)
	}
	return nil
}

func (s *stateFiles) write(name string, v any) error { return s.writeWith(durable.WriteFile, name, v) }

// rewrite also works on a full disk.
func (s *stateFiles) rewrite(name string, v any) error { return s.writeWith(durable.Rewrite, name, v) }

func (s *stateFiles) writeWith(write func(string, []byte) error, name string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return write(filepath.Join(s.dir, name), b)
}

// savePromise raises the promise; it is never lowered (PROTOCOL 1.7).
func (s *stateFiles) savePromise(e cluster.Epoch) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e <= s.promise {
		return nil
	}
	if err := s.rewrite("promise", promiseFile{Epoch: e}); err != nil {
		return fmt.Errorf("write promise: %w", err)
	}
	s.promise = e
	return nil
}

func (s *stateFiles) saveFloor(p cluster.Position) error { return s.rewrite("floor.json", p) }

// saveServed records that a primary runs here under this boot of the host. It may restart without an election only as
// long as the host has not rebooted (PROTOCOL 5.8).
func (s *stateFiles) saveServed() error {
	return s.rewrite("served.json", servedFile{KernelBoot: s.kernelBoot})
}

// saveNeeds records the oldest version that may use this volume (PROTOCOL 2.5.c).
func (s *stateFiles) saveNeeds(p cluster.Program) error { return s.write("needs.json", p) }

func (s *stateFiles) saveOffer(o cluster.Offer) error { return s.write("offer.json", o) }

// seed returns this node's part of the cluster's seed, from which passwords and certificates are derived. If it has
// made an offer before, the part stays the same: a peer that still holds the old offer would compute another genesis
// (PROTOCOL 9.2).
func (s *stateFiles) seed() string {
	var o cluster.Offer
	if err := s.read("offer.json", &o); err == nil && o.Seed != "" {
		return o.Seed
	}
	return rand.Text()
}

// lastingSecret returns a random value that stays with the volume.
func (s *stateFiles) lastingSecret() ([]byte, error) {
	const name = "secret.json"
	secret := rand.Text()
	err := s.read(name, &secret)
	if errors.Is(err, os.ErrNotExist) {
		err = s.write(name, secret)
	}
	return []byte(secret), err
}

// saveRecovery writes the genesis of the cluster that replaces this node's at the next start.
func (s *stateFiles) saveRecovery(g genesisFile) error { return s.write(recoveryFile, g) }

// exclusionFile records that the cluster was recovered without this volume.
type exclusionFile struct {
	Node    cluster.NodeName `json:"node"` // from which this node heard it
	Cluster string           `json:"cluster"`
}

func (s *stateFiles) saveExclusion(l exclusionFile) error { return s.write("left.json", l) }

// exclusionReason returns why this volume is excluded, or "". A new volume that was still joining the old cluster has
// no data and has never voted: it forgets that cluster and joins the new one.
func (s *stateFiles) exclusionReason(hasData bool) (string, error) {
	var l exclusionFile
	err := s.read("left.json", &l)
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	// It has applied no state (no level is recorded), and has no genesis of its own.
	if g, e := s.genesis(); err == nil && !hasData && s.needs.Level == 0 && (errors.Is(e, os.ErrNotExist) || (e == nil && len(g.State) == 0)) {
		if err := os.RemoveAll(filepath.Join(s.dir, "raft")); err != nil {
			return "", err
		}
		return "", durable.Remove(filepath.Join(s.dir, "genesis.json"), filepath.Join(s.dir, "left.json"))
	}
	return fmt.Sprintf("an operator recovered %s as a new cluster, without this node. This volume is left untouched, and may have commits "+
		"that are nowhere else. To bring this node back, move its volume aside", l.Node), err
}

const rolledBackFile = "rolledback.json"

// saveRolledBack records that this volume was put back to an older copy, although its list of boots, the starts by
// which peers usually notice that, does not show it.
func (s *stateFiles) saveRolledBack() error { return s.write(rolledBackFile, true) }

func (s *stateFiles) rolledBack() (yes bool, err error) {
	if err = s.read(rolledBackFile, &yes); errors.Is(err, os.ErrNotExist) {
		err = nil
	}
	return yes, err
}

// saveCoexisting records that this node's cluster works alongside one that was recovered without it (PROTOCOL 9.10).
func (s *stateFiles) saveCoexisting(id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.Contains(s.coexisting, id) {
		return nil
	}
	ids := append(slices.Clone(s.coexisting), id)
	if err := s.write("beside.json", ids); err != nil {
		return err
	}
	s.coexisting = ids
	return nil
}

// coexistsWith reports whether saveCoexisting has recorded one of these clusters.
func (s *stateFiles) coexistsWith(ids ...string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(ids, func(id string) bool { return slices.Contains(s.coexisting, id) })
}

func (s *stateFiles) saveGenesis(g genesisFile) error { return s.write("genesis.json", g) }

func (s *stateFiles) genesis() (genesisFile, error) {
	var g genesisFile
	return g, s.read("genesis.json", &g)
}

// genesisFile makes a node part of a cluster.
type genesisFile struct {
	ClusterID string          `json:"cluster_id"`
	State     json.RawMessage `json:"state,omitempty"` // empty: the node joins, and gets the state through raft
	Store     json.RawMessage `json:"store,omitempty"` // of the cluster from which this one was recovered
}

// isNewCluster reports whether the genesis begins a new cluster rather than a recovered or restored one.
func (g genesisFile) isNewCluster() bool {
	s, err := cluster.DecodeState(g.State)
	return len(g.State) > 0 && err == nil && s.Phase == cluster.PhaseBlank
}
