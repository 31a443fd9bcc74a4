// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/data/hacleanup"
	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/versions"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A standby cluster is a set of nodes that each replicate from a server outside, the source, as for disaster recovery
// or a migration. They elect nobody, and take no writes until an operator promotes them (PROTOCOL 23). This file has
// the life of such a node's data:
//
//  1. It is a clone of the source or of a base backup, or the data of a member whose cluster was demoted to a standby.
//  2. It runs as an ordinary standby, with its own primary_conninfo in place of the one that pgquorum manages. Clients
//     are kept out while the gate, a pg_hba.conf that rejects them, is closed.
//  3. EndRecovery makes it the data of a primary, on which a cluster can be founded.

// Following is how a node of a standby cluster gets its WAL (PROTOCOL 23.3).
type Following struct {
	ConnInfo string // empty: WAL appears in pg_wal, if at all
	Password Secret // it is not in primary_conninfo, whose changes Postgres logs
	Slot     string
	Delay    time.Duration
}

// SourceCopy is the configuration and the data of a standby cluster's node.
type SourceCopy struct{ Postgres *Postgres }

// Import changes the configuration files of a clone, before its first start.
func (c SourceCopy) Import(edits func(found cluster.ConfigValues) cluster.ConfigEdits) error {
	if err := c.Postgres.clearLeftovers(); err != nil { // it creates missing files
		return err
	}
	return c.Postgres.config.Import(edits)
}

// Values returns the replicated part of its configuration files.
func (c SourceCopy) Values() (cluster.ConfigValues, error) { return c.Postgres.config.Values() }

// LeaveCluster completes its configuration files, and forgets their version. Postgres is down.
func (c SourceCopy) LeaveCluster(ctx context.Context) error {
	return c.Postgres.config.LeaveCluster(ctx)
}

// Start starts the copy as a standby, with a closed gate. It may return before Postgres accepts connections.
func (c SourceCopy) Start(ctx context.Context, f Following) error {
	return c.Postgres.startFollowing(ctx, f)
}

// Admit opens or closes the gate of a server that accepts connections, also if Start has not waited for that.
func (c SourceCopy) Admit(ctx context.Context, clients bool) error {
	p := c.Postgres
	// From here on, an exit of the server is reported as unexpected, and not as a failed start.
	if s := p.supervisor.current(); s != nil {
		p.supervisor.markStarted(s)
	}
	if clients {
		return p.config.OpenGate(ctx)
	}
	return p.config.CloseGateAgain(ctx)
}

// BecomeStandby makes a standby of a demoted member's data. The last primary first completes its WAL with a shutdown
// checkpoint, if it was killed (PROTOCOL 23.13). Postgres is down.
func (c SourceCopy) BecomeStandby(ctx context.Context, lastPrimary bool) error {
	p := c.Postgres
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	if _, err := hacleanup.DropSlots(p.opt.DataDir, func(name string) bool { return !strings.HasPrefix(name, cluster.FollowSlotPrefix) }); err != nil {
		return err
	}
	if fsinfo.HasEntry(p.dataFile("standby.signal")) {
		return nil
	}
	if lastPrimary {
		if err := p.recoverCrash(ctx); err != nil {
			return err
		}
	}
	return p.writer.save(p.dataFile("standby.signal"), nil)
}

// DropFollowerSlots drops the unused slots of standby clusters.
func (c SourceCopy) DropFollowerSlots(ctx context.Context) error {
	_, err := c.Postgres.queryPooled(ctx, forMonitoring, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots "+
		"WHERE NOT active AND starts_with(slot_name, '"+cluster.FollowSlotPrefix+"')")
	return err
}

// Config returns the settings and rules that it would have after a promotion.
func (c SourceCopy) Config() cluster.ConfigValues { return c.Postgres.config.InFiles() }

// Compare compares its data with this image.
func (c SourceCopy) Compare(ctx context.Context) (versions.Findings, error) {
	return versions.Compare(ctx, c.Postgres.queryDatabase)
}

const followPasswordFile = "source.pgpass"

// followSettings writes the password file, and returns the settings that take the place of managed ones.
func (p *Postgres) followSettings(f Following) (_ []guc.Setting, err error) {
	if f.ConnInfo != "" {
		f.ConnInfo += " " + pgremote.ConnInfo([][2]string{{"passfile", p.confFile(followPasswordFile)}})
		line := "*:*:*:*:" + strings.NewReplacer(`\`, `\\`, ":", `\:`).Replace(string(f.Password)) + "\n"
		err = p.config.SaveFile(followPasswordFile, []byte(line))
	}
	return []guc.Setting{
		{Name: "primary_conninfo", Value: f.ConnInfo},
		{Name: "primary_slot_name", Value: f.Slot},
		{Name: "recovery_min_apply_delay", Value: strconv.FormatInt(f.Delay.Milliseconds(), 10)},
		{Name: "wal_retrieve_retry_interval", Value: "1s"},
		{Name: "wal_recycle", Value: "off"},  // a recycled segment could replace one that has just been downloaded
		{Name: "archive_mode", Value: "off"}, // with "always", it would write to the source's archive
	}, err
}

// ForgetSource deletes the password of the server that this node has followed.
func (p *Postgres) ForgetSource() error {
	return durable.Remove(p.confFile(followPasswordFile), p.confFile("source.conf"))
}

func (p *Postgres) startFollowing(ctx context.Context, f Following) error {
	settings, err := p.followSettings(f)
	if err = errors.Join(err, p.clearLeftovers()); err != nil {
		return err
	}
	p.Position(ctx) // finds the tablespaces that replay will need
	err = p.Start(ctx, StartSpec{Recovery: true, Settings: StandbySettings(), GateClosed: true, following: settings})
	if errors.Is(err, ErrNeedsWAL) {
		return nil
	}
	return err
}

// clearLeftovers removes from the data what another cluster manager has left there.
func (p *Postgres) clearLeftovers() error {
	changes, err := hacleanup.Clear(p.opt.DataDir)
	for _, what := range changes {
		p.opt.Log.Warn("data of another cluster", "changed", what)
	}
	if err != nil {
		return fmt.Errorf("remove the leftovers of another cluster manager: %w", err)
	}
	return nil
}

// Follow changes the source of a running standby.
func (p *Postgres) Follow(f Following) error {
	settings, err := p.followSettings(f)
	if err != nil {
		return err
	}
	return p.config.SetExtra(settings)
}

// followerGrace is how long a stopping primary waits for standby clusters, before and after its shutdown checkpoint.
const followerGrace = time.Second

// followerSenders returns the WAL senders of standby clusters. Those need the shutdown checkpoint to be promoted without
// doubt (PROTOCOL 23.5).
func (p *Postgres) followerSenders(ctx context.Context) (pids []int) {
	if fsinfo.HasEntry(p.dataFile("standby.signal")) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, followerGrace)
	defer cancel()
	slots, _ := os.ReadDir(p.dataFile("pg_replslot"))
	for _, s := range slots {
		if strings.HasPrefix(s.Name(), cluster.FollowSlotPrefix) {
			pids = append(pids, p.senderPID(ctx, s.Name()))
		}
	}
	return pids
}

// LastReplayedCommit returns when the last transaction ended that this standby has replayed since its start, or zero.
func (p *Postgres) LastReplayedCommit(ctx context.Context) (time.Time, error) {
	out, err := p.queryPooled(ctx, forMonitoring, "SELECT (extract(epoch FROM pg_last_xact_replay_timestamp()) * 1000)::int8")
	if err != nil || out[0][0][0] == "" {
		return time.Time{}, err
	}
	ms, err := strconv.ParseInt(out[0][0][0], 10, 64)
	return time.UnixMilli(ms), err
}

// CloneFrom is Clone from a base backup, which extract writes into an empty directory. The plan, a journal that
// survives a crash, names each directory before it is filled, so that an interrupted clone can be removed. The copy is
// swapped with the data directory only when it is complete.
func (p *Postgres) CloneFrom(id cluster.SystemID, extract func(dir string, place func(oid uint32, source string) (string, error)) error) error {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	plan, err := p.dir.FinishSwap()
	if err != nil {
		return err
	}
	plan = p.planClone(plan)
	if err := errors.Join(p.dir.SetPlan(plan), os.MkdirAll(plan.Clone, 0o700)); err != nil {
		return err
	}
	err = extract(plan.Clone, func(oid uint32, source string) (string, error) {
		dir, err := p.tablespaces.CreateCloneDir(oid, source)
		if err != nil {
			return "", err
		}
		plan.Tablespaces = append(plan.Tablespaces, dir)
		return dir, p.dir.SetPlan(plan)
	})
	if err == nil {
		err = p.finishClone(plan.Clone, id)
	}
	if err != nil {
		return errors.Join(err, p.dir.DropClone(plan))
	}
	plan.Step = datadir.StepSwap
	if err := p.dir.SetPlan(plan); err != nil {
		return err
	}
	return p.dir.Swap(plan)
}

// siteTimelines are left to a source that is a pgquorum cluster. If that comes back, it elects a primary before it can be
// demoted, and two timelines with one number and one fork could not be told apart (PROTOCOL 23.14).
const siteTimelines = 10

// EndRecovery replays all WAL of a stopped standby, and makes it a stopped primary on a new timeline (PROTOCOL 23.5). It
// can be repeated after a kill.
func (p *Postgres) EndRecovery(ctx context.Context) error {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	if err := p.endRecovery(ctx); err != nil {
		return fmt.Errorf("end recovery: %w", err)
	}
	return nil
}

func (p *Postgres) endRecovery(ctx context.Context) error {
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil {
		return err
	}
	// Postgres removes the signal file before the checkpoint with which the new timeline begins.
	if !fsinfo.HasEntry(p.dataFile("standby.signal")) && !fsinfo.HasEntry(p.dataFile("recovery.signal")) && c.MinRecoveryPoint == 0 {
		return nil
	}
	if err := p.writer.save(p.dataFile("recovery.signal"), nil); err != nil {
		return err
	}
	p.Position(ctx) // finds the tablespaces that replay will need
	// With recovery.signal alone, recovery ends where the WAL does. Postgres then takes the first timeline number that
	// has no history file, so stubs, which are placeholders for such files, make it skip numbers. Only the copy of a
	// pgquorum cluster has our local role, and borrows no other.
	last, err := c.NewestTimeline(p.dir.WALDir())
	err = errors.Join(err, durable.Remove(p.dataFile("standby.signal")), p.prepareTablespaces(true), p.dir.SetStubs())
	// To borrow is to log in as one of the source's superusers instead.
	if err == nil && p.borrowedRole() == "" {
		err = wal.WriteStubs(p.dir.WALDir(), last, last+siteTimelines)
	}
	if err == nil {
		_, err = p.runSingleUser(ctx, "", append(c.WALSizeSettings(), "restore_command=exit 1", "hot_standby=off", fmt.Sprintf("recovery_target_timeline=%d", last))...)
	}
	return err
}
