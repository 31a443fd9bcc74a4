// SPDX-License-Identifier: Apache-2.0

package departure

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// A departure is the way from a cluster back to a single server, with `pgquorum leave`. It outlasts the cluster's raft
// state, and perhaps the container, so each node keeps its progress in a file on its volume. The node resumes from that
// file, and the command reads it to learn the result.

// Files in the state directory. Each holds a Record.
const (
	recordFile = "departure.json"
	formerFile = "departed.json" // once the volume is free for another cluster
)

// Step is what a departure has completed.
type Step string

// The steps, in order.
const (
	StepEnded   Step = "ended"   // the cluster takes no more writes
	StepCleaned Step = "cleaned" // the data is shut down, and has nothing of the cluster
	StepDone    Step = "done"
)

// Record is the state of a departure on one volume.
type Record struct {
	End     cluster.Demotion `json:"end"` // the last decision of the cluster
	Step    Step             `json:"step"`
	DataDir string           `json:"data_dir,omitempty"` // empty on a witness
	// Home is where the single server finds its data. It is set only on the volume that keeps the database.
	Home *origin.Origin `json:"home,omitempty"`
	// Container stays idle, however often a restart policy starts it. With a Home, it is the one that has completed the
	// departure. Otherwise it is the one that has seen the end: nobody waits for a spare node before removing it.
	Container string `json:"container,omitempty"`
	// Missed means that the node has learnt of the end from a peer, which may be forming the next cluster already.
	Missed bool `json:"missed,omitempty"`

	Notes   []string `json:"notes,omitempty"`   // what is left for the operator
	Failure string   `json:"failure,omitempty"` // of the last attempt at the next step
}

// Load returns the departure on a volume, or nil.
func Load(stateDir string) (*Record, error) { return load(filepath.Join(stateDir, recordFile)) }

func load(path string) (r *Record, err error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	if r != nil { // the volume may have another mount point by now
		r = r.withPaths(func(rel string) string { return filepath.Join(filepath.Dir(path), rel) })
	}
	return r, nil
}

// Save makes the record durable.
func (r *Record) Save(stateDir string) error {
	text, err := json.Marshal(r.withPaths(func(path string) string {
		rel, _ := filepath.Rel(stateDir, path) // both are absolute
		return rel
	}))
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(stateDir, recordFile), text)
}

func (r *Record) withPaths(convert func(string) string) *Record {
	c := *r
	if r.DataDir != "" {
		c.DataDir = convert(r.DataDir)
	}
	if r.Home != nil {
		c.Home = &origin.Origin{Dir: convert(r.Home.Dir), UID: r.Home.UID}
	}
	return &c
}

// LastEnd returns the end of the cluster that a volume has left, for members that have missed it, or nil. A node that
// has left by itself has ended nothing.
func LastEnd(stateDir string) (*cluster.Demotion, error) {
	r, err := Load(stateDir)
	if r == nil && err == nil {
		r, err = load(filepath.Join(stateDir, formerFile))
	}
	// MayLose marks such a node's record.
	if r == nil || r.End.MayLose {
		return nil, err
	}
	return &r.End, nil
}

// Returns reports whether a node in this container takes the volume into a new cluster. That is so once the departure
// is complete, if the container was created since, or if a node that does not keep the database has missed the end.
func (r *Record) Returns(container string) bool {
	return r.Step == StepDone && (r.Container != container || (r.Missed && r.Home == nil))
}

// ThisContainer returns a text that is the same after a restart, and differs in a new container: the source of the
// /etc/hostname that the runtime has mounted. It is empty if there is none.
func ThisContainer() string {
	text, _ := os.ReadFile("/proc/self/mountinfo")
	for _, m := range mounts.Parse(string(text)) {
		if m.Mountpoint == "/etc/hostname" {
			return strings.TrimSuffix(m.Root, "//deleted")
		}
	}
	return ""
}
