// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// A standby cluster follows a source, another server or its backups, and takes its configuration from there: the base.
// Operators may still change settings and rules for the standby cluster alone. Such a command is stored as an
// amendment, and all of them are applied again whenever the base changes.
//
// A standby cluster runs no raft. One node amends, and each node sends its whole list with its offer, the status that
// it keeps sending to its peers. The list whose last amendment is the newest wins.

const amendmentsFile = "follow-amendments.json"

// amendment is a command that changes the configuration of the standby cluster alone (PROTOCOL 23.10).
type amendment struct {
	At      int64                 `json:"at"` // in Unix ms, and later than the one before
	By      cluster.NodeName      `json:"by"`
	Op      cluster.Op            `json:"op"`
	Request cluster.ConfigRequest `json:"request"`
}

// amendments are in the order in which they were made.
type amendments []amendment

func (all amendments) last() int64 {
	if len(all) == 0 {
		return 0
	}
	return all[len(all)-1].At
}

// versions returns the source's configuration as version 1, and a further version for each amendment.
func (all amendments) versions(base cluster.ConfigValues) *cluster.State {
	s := &cluster.State{ConfigVersions: []cluster.ConfigVersion{{Version: 1, By: "the source", How: "its present configuration", Values: base}}}
	for _, a := range all {
		now := s.Config()
		if a.Op == cluster.OpHBAAdd { // the source may have fewer rules by now
			a.Request.Number = min(a.Request.Number, len(cluster.ConfigRules(now.Values[hbaKey]))+1)
		}
		edits, how, _ := amendedEdits(s, a.Op, a.Request) // an error: the source has removed the rule, or shadows it
		s.ConfigVersions = append(s.ConfigVersions, cluster.ConfigVersion{Version: now.Version + 1, At: a.At, By: a.By, How: cmp.Or(how, string(a.Op)), Values: now.Values.With(edits)})
	}
	return s
}

// amendedEdits is confsync.Edits, except that a reset returns to the source's value.
func amendedEdits(s *cluster.State, op cluster.Op, r cluster.ConfigRequest) (cluster.ConfigEdits, string, error) {
	edits, how, err := confsync.Edits(s, op, r)
	if err != nil {
		return nil, "", err
	}
	now, base := s.Config().Values, s.ConfigVersions[0].Values
	next := now.With(edits)
	for _, name := range r.Reset {
		auto, file := cluster.FileAuto.Key(strings.ToLower(name)), cluster.FileConf.Key(strings.ToLower(name))
		next = next.With(cluster.ConfigEdits{auto: base.Get(auto), file: base.Get(file)})
	}
	return now.EditsTo(next), how, nil
}

// Config is the configuration of the standby cluster. It takes the place of the replicated state's, so a node checks and
// writes it as a member does.
type Config struct {
	opt Options

	mu      sync.Mutex
	first   cluster.ConfigValues // the files when base was first set, so that nothing in them counts as the node's own
	base    cluster.ConfigValues // nil: there is no copy yet
	all     amendments
	encoded string                // all, as it is stored and sent
	state   *cluster.State        // has only the versions that result from base and all
	changes uint64                // identifies the current version, whose number stays the same when the base changes
	status  *cluster.ConfigStatus // from the last sync
}

// openConfig ignores a damaged file, whose content the peers have too.
func openConfig(opt Options) *Config {
	c := &Config{opt: opt, state: &cluster.State{}}
	var all amendments
	if text, err := os.ReadFile(filepath.Join(opt.StateDir, amendmentsFile)); err == nil && json.Unmarshal(text, &all) == nil {
		c.all, c.encoded = all, string(text)
	}
	return c
}

// Versions returns none before the first clone.
func (c *Config) Versions() []cluster.ConfigVersion {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state.ConfigVersions
}

// Edits returns what a request would change.
func (c *Config) Edits(s *cluster.State, op cluster.Op, r cluster.ConfigRequest) (cluster.ConfigEdits, string, error) {
	edits, how, err := amendedEdits(s, op, r)
	for _, name := range r.Reset {
		if err == nil && len(edits) == 0 && s.Config().Values.Setting(strings.ToLower(name)) != nil {
			err = fmt.Errorf("%s has the source's value: reset it there, or give this standby cluster another one with pgquorum config set", name)
		}
	}
	return edits, how, err
}

// Amend makes the version after change.From, if that is the current one. stored then tells whether a node's amendments have it.
func (c *Config) Amend(change cluster.ChangeConfig, op cluster.Op, r cluster.ConfigRequest) (stored func(encoded string) bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.state.Config()
	if now.Version != change.From {
		return nil, nil
	}
	if rules := cluster.ConfigRules(now.Values[hbaKey]); op == cluster.OpHBARemove && r.Number >= 1 && r.Number <= len(rules) { // the source's edits change the numbers
		r.Rule, r.Number = rules[r.Number-1], 0
	}
	all := append(slices.Clone(c.all), amendment{max(time.Now().UnixMilli(), c.all.last()+1), change.By, op, r})
	text, err := json.Marshal(all)
	if len(text) > cluster.ConfigBytesMax {
		err = fmt.Errorf("the changes of a standby cluster may have at most %s in all: make this one on the source", bytesize.Format(cluster.ConfigBytesMax))
	}
	if err == nil {
		err = c.store(all, string(text))
	}
	if err != nil {
		return nil, err
	}
	// Without its closing bracket, the JSON is also a prefix of every list that has grown since.
	return func(encoded string) bool { return strings.HasPrefix(encoded, strings.TrimSuffix(string(text), "]")) }, nil
}

// Adopt takes a peer's amendments if they are newer. After an error, the peer's next offer brings them again.
func (c *Config) Adopt(encoded string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var all amendments
	if encoded != c.encoded && json.Unmarshal([]byte(encoded), &all) == nil && cmp.Or(cmp.Compare(all.last(), c.all.last()), cmp.Compare(encoded, c.encoded)) > 0 {
		_ = c.store(all, encoded)
	}
}

func (c *Config) store(all amendments, encoded string) error {
	if err := durable.WriteFile(filepath.Join(c.opt.StateDir, amendmentsFile), []byte(encoded)); err != nil {
		return err
	}
	c.all, c.encoded = all, encoded
	c.passOn()
	return nil
}

func (c *Config) setBase(base cluster.ConfigValues) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.base == nil {
		c.first = base
	}
	if c.base == nil || !maps.Equal(c.base, base) {
		c.base = base
		c.passOn()
	}
}

// passOn computes the versions again, and hands the current one to the code that writes Postgres' files. c.mu is held.
func (c *Config) passOn() {
	if c.base == nil {
		c.state = &cluster.State{}
		return
	}
	c.state, c.changes = c.all.versions(c.base), c.changes+1
	current := c.state.Config()
	current.ID = c.changes
	c.opt.Postgres.SetClusterConfig(confsync.Cluster{First: cluster.ConfigVersion{Version: 1, Values: c.first}, Current: current})
}

// sync brings the files of a running Postgres up to date.
func (c *Config) sync(ctx context.Context) {
	seen, _ := c.opt.Postgres.SyncConfig(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.status = seen
}

// run syncs apart from the steps, which wait for the source.
func (c *Config) run(ctx context.Context) {
	for tick := time.Tick(stepInterval / 2); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
			c.sync(ctx)
		}
	}
}

func (c *Config) describe(s *cluster.FollowStatus) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.Config, s.Amendments = c.status, c.encoded
}
