// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// The settings and the pg_hba.conf of a cluster are a numbered series of versions in raft's state, which each node
// writes into its own files. This file has the commands that change them. A change is checked by a running Postgres,
// and proposed as the successor of one version, so that concurrent changes cannot overwrite each other. The command
// then waits for the nodes, and reports where it has had no effect.
//
// A node's own values are those in which it differs from the cluster on purpose. A value is held if a node keeps it out
// of its files, because a start or a login would fail with it.

const (
	configCommitWait = 15 * time.Second // for raft
	proposeInterval  = 250 * time.Millisecond
	pollInterval     = 20 * time.Millisecond
	checkAttempts    = 10 // of a check that runs out of time
)

// Config is the configuration of this node's Postgres.
type Config interface {
	SyncConfig(context.Context) (*cluster.ConfigStatus, *cluster.ChangeConfig)
	CheckConfig(context.Context, cluster.ConfigEdits) error
	DropOwnConfig(ctx context.Context, names []string) error
	ReloadConfig(context.Context) error
	CheckHBA(context.Context) (string, error)
	DescribeConfig() cluster.NodeConfig
}

// reloadAll reloads every node, the primary last: an edit there is then applied by the others anyway.
func (s *Service) reloadAll(ctx context.Context, v *view.View) cluster.Response {
	members := slices.SortedFunc(slices.Values(v.State.Members), func(a, b cluster.Member) int { return cmp.Compare(a.Name, b.Name) })
	if i := slices.IndexFunc(members, func(m cluster.Member) bool { return m.Inc == v.Primary() }); i >= 0 {
		members = append(slices.Delete(slices.Clone(members), i, i+1), members[i])
	}
	var done, failed []string
	outcome := cluster.OutcomeDone
	for _, m := range members {
		if m.Witness {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, 2*peerWait)
		if a := s.executeOn(limited, m.Name, cluster.Request{Op: cluster.OpReload, Target: m.Name}); a.OK {
			done = append(done, string(m.Name))
		} else {
			failed = append(failed, a.Reason())
			outcome = cluster.OutcomeFailed
		}
		cancel()
	}
	slices.Sort(done)
	text := slices.Concat([]string{"Postgres has reloaded its configuration on " + cmp.Or(strings.Join(done, ", "), "no node")}, failed, configNotes(s.awaitConfig(ctx), nil))
	return outcome.Response(strings.Join(text, ". "))
}

func (s *Service) reload(ctx context.Context, _ cluster.Request) cluster.Response {
	defer s.node.ConfigChanged()
	// Refused is the last edit of this node's files that was taken back. Only a change of it concerns this reload.
	name, before := string(s.opt.Name), s.configStatus(ctx).Refused
	if err := s.opt.Config.ReloadConfig(ctx); err != nil {
		return refusal(fmt.Errorf("%s: %w", name, err))
	}
	if now := s.configStatus(ctx); now.Invalid != "" {
		return cluster.OutcomeFailed.Response("The files of " + name + " have an error: " + now.Invalid)
	} else if now.Refused != "" && now.Refused != before {
		return cluster.OutcomeFailed.Response("An edit on " + name + " was taken back: " + now.Refused)
	}
	if why, err := s.opt.Config.CheckHBA(ctx); err != nil {
		return cluster.OutcomeUnknown.Response(fmt.Sprintf("%s has reloaded, but its rules could not be checked: %v", name, err))
	} else if why != "" {
		return cluster.OutcomeFailed.Response("On " + name + ", " + why)
	}
	return cluster.OutcomeDone.Response("Postgres has reloaded its configuration on " + name)
}

// configure changes the cluster's configuration, or drops this node's own.
func (s *Service) configure(ctx context.Context, r cluster.Request) cluster.Response {
	defer s.node.ConfigChanged()
	c := cmp.Or(r.Config, &cluster.ConfigRequest{})
	switch {
	case r.Target == "":
		return s.changeConfig(ctx, r.Op, *c)
	case r.Op == cluster.OpConfigReset:
		return s.dropOwnConfig(ctx, c.Reset)
	}
	return refusal(fmt.Errorf("%s changes the whole cluster; for one standby, use ALTER SYSTEM or edit its files", r.Op))
}

// addRule adds a line to pg_hba.conf, and names the rules that a gateway does not apply to its clients' addresses.
func (s *Service) addRule(ctx context.Context, r cluster.Request) cluster.Response {
	res := s.configure(ctx, r)
	if res.OK {
		if missed := s.node.MissedRules(ctx); len(missed) > 0 {
			res.Msg += ". " + status.DescribeMissedRules(missed)
		}
	}
	return res
}

func (s *Service) configStatus(ctx context.Context) cluster.ConfigStatus {
	if seen, _ := s.opt.Config.SyncConfig(ctx); seen != nil {
		return *seen
	}
	return cluster.ConfigStatus{}
}

func (s *Service) dropOwnConfig(ctx context.Context, names []string) cluster.Response {
	node := string(s.opt.Name)
	for i := range names {
		names[i] = strings.ToLower(names[i])
	}
	if err := s.opt.Config.DropOwnConfig(ctx, names); err != nil {
		return refusal(fmt.Errorf("%s: %w", node, err))
	}
	seen := s.configStatus(ctx)
	if len(seen.Held) > 0 {
		return cluster.OutcomeFailed.Response(fmt.Sprintf("%s cannot use the cluster's %s: %s", node, strings.Join(seen.Held, ", "), seen.HeldWhy))
	}
	text := node + " has dropped its own " + cmp.Or(strings.Join(names, ", "), "configuration")
	if left := slices.DeleteFunc(slices.Sorted(maps.Keys(seen.Own)), func(name string) bool { return len(names) > 0 && !slices.Contains(names, name) }); len(left) > 0 {
		text += ". Its container's arguments, variables or mounts still set " + strings.Join(left, ", ")
	}
	if len(seen.Pending) > 0 {
		text += ". A restart is pending for " + strings.Join(seen.Pending, ", ") + ": pgquorum restart " + node
	}
	return cluster.OutcomeDone.Response(text)
}

// changeConfig makes the next version of the configuration. If another change comes first, it begins again.
func (s *Service) changeConfig(ctx context.Context, op cluster.Op, r cluster.ConfigRequest) cluster.Response {
	editsOf, commit := confsync.Edits, s.proposeConfig
	if f := s.node.Follower(); f != nil { // a standby cluster has no raft, and stores its changes in another way
		editsOf = f.Config().Edits
		commit = func(ctx context.Context, c cluster.ChangeConfig) (*cluster.ConfigVersion, error) {
			return s.amend(ctx, f.Config(), c, op, r)
		}
	}
	for {
		state, err := s.settledConfig(ctx)
		if err != nil {
			return refusal(err)
		}
		edits, how, err := editsOf(state, op, r)
		if err == nil && op == cluster.OpConfigSet {
			err = s.checkArguments(ctx, state, r.Set)
		}
		now := state.Config()
		switch {
		case err != nil:
			return refusal(err)
		case len(edits) == 0 && op == cluster.OpConfigReset:
			return cluster.OutcomeDone.Response(fmt.Sprintf("nothing to reset: version %d does not set %s", now.Version, strings.Join(r.Reset, ", ")))
		case len(edits) == 0:
			text := fmt.Sprintf("the configuration is already so (version %d)", now.Version)
			return observeConfigEffect(ctx, s.awaitConfig(ctx), s.NodeConfig).answer(op, r, nil, []string{text})
		case now.Values.With(edits).Size() > cluster.ConfigBytesMax:
			return refusal(fmt.Errorf("the configuration may have at most %s", bytesize.Format(cluster.ConfigBytesMax)))
		}
		err = checkEdits(ctx, s.opt.Config, edits)
		// A rollback returns to what was checked before, and must work while Postgres is down.
		isUncheckedRollback := op == cluster.OpConfigRollback && errors.Is(err, confsync.ErrUnchecked)
		if err != nil && !isUncheckedRollback {
			return refusal(err)
		}
		change := cluster.ChangeConfig{From: now.Version, ID: rand.Uint64(), By: s.opt.Name, How: how, Edits: edits}
		made, err := commit(ctx, change)
		if errors.Is(err, context.DeadlineExceeded) {
			return cluster.OutcomeUnknown.Response("no majority of the nodes has confirmed it; it may still take effect: see pgquorum config history")
		} else if err != nil {
			return refusal(err)
		}
		if made != nil && made.ID == change.ID {
			text := fmt.Sprintf("version %d changes %s", made.Version, strings.Join(edits.Names(), ", "))
			if op == cluster.OpConfigRollback {
				text += ". " + confsync.DescribeRollback(state, r, edits)
			}
			v := s.awaitConfig(ctx)
			return observeConfigEffect(ctx, v, s.NodeConfig).answer(op, r, edits, append([]string{text}, configNotes(v, edits.Names())...))
		}
	}
}

// settledConfig returns the state once it has the edits that were made on this node, such as an ALTER SYSTEM just
// before. SyncConfig returns a proposal as long as such an edit is not replicated.
func (s *Service) settledConfig(ctx context.Context) (state *cluster.State, err error) {
	if !waitFor(ctx, peerWait, func() bool {
		_, proposal := s.opt.Config.SyncConfig(ctx)
		state = cmp.Or(s.node.State(), &cluster.State{}) // a promotion may come between
		return proposal == nil && state.Config().Version > 0
	}) && state.Config().Version == 0 {
		err = errors.New("the configuration is not replicated yet: a primary has to serve first")
	}
	return state, err
}

// proposeConfig proposes a change until the version after c.From exists, and returns that.
func (s *Service) proposeConfig(ctx context.Context, c cluster.ChangeConfig) (*cluster.ConfigVersion, error) {
	var last time.Time
	if !waitFor(ctx, configCommitWait, func() bool {
		applied := s.node.State().Config().Version > c.From
		if !applied && time.Since(last) > proposeInterval {
			last = time.Now()
			s.node.Propose(cluster.Command{ChangeConfig: &c})
		}
		return applied
	}) {
		return nil, context.DeadlineExceeded
	}
	return s.node.State().ConfigAt(c.From + 1), nil
}

// awaitConfig waits a limited time until every running Postgres has the current version.
func (s *Service) awaitConfig(ctx context.Context) (v *view.View) {
	s.node.ConfigChanged()
	waitFor(ctx, peerWait, func() bool {
		_, proposal := s.opt.Config.SyncConfig(ctx)
		v = s.node.View()
		return proposal == nil && v.State != nil && !slices.ContainsFunc(v.State.Members, func(m cluster.Member) bool {
			seen, _ := v.StatusOf(m.Inc)
			// Unsent means that the node has an edit of its own that is not replicated yet.
			return seen != nil && seen.Role != cluster.RoleDown && (seen.Config == nil || seen.Config.Unsent || seen.Config.Version < v.State.Config().Version)
		})
	})
	return v
}

func waitFor(ctx context.Context, limit time.Duration, done func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return poll.Until(ctx, pollInterval, func() (bool, error) { return done(), nil }) == nil
}

// checkEdits has Postgres check edits. A check of access rules gives up after a second, because a failover may be waiting for
// its lock. That is too short on a busy machine, and an operator can wait, so such a check is begun again.
func checkEdits(ctx context.Context, config Config, edits cluster.ConfigEdits) error {
	for range checkAttempts {
		err := config.CheckConfig(ctx, edits)
		timedOut := errors.Is(err, confsync.ErrUnchecked) && errors.Is(err, context.DeadlineExceeded)
		if !timedOut || ctx.Err() != nil {
			return err
		}
	}
	return fmt.Errorf("%w, because Postgres answers too slowly: try again when its machine is less busy", confsync.ErrUnchecked)
}
