// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/major"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A node's steps in a major upgrade. The new data directory is always built beside the one in use, and recorded as the
// "alternate" one. It takes the other's place only when the cluster has elected a primary with it.
//
//  1. PrepareUpgrade runs initdb and all checks, while the primary still serves.
//  2. Upgrade runs pg_upgrade on the stopped primary. That uses up its old data: the standbys still have theirs.
//  3. PackUpgraded and ReceiveUpgrade give one standby the result. It links its own table files, which do not change.
//  4. InstallAlternateDataDir exchanges the directories.
//
// A restore and a rollback use the last step too. upgrade_copy.go has step 2 for a node without standbys.

// upgradeState is what one step of a major upgrade leaves for the next.
type upgradeState struct {
	mu         sync.Mutex
	prepared   *preparedUpgrade // set by PrepareUpgrade, consumed by Upgrade
	checkpoint string           // the shutdown checkpoint of the data that was upgraded
}

func (u *upgradeState) swapPrepared(next *preparedUpgrade) (old *preparedUpgrade) {
	u.mu.Lock()
	defer u.mu.Unlock()
	old, u.prepared = u.prepared, next
	return old
}

// unused returns the upgrade from PrepareUpgrade, or nil if its directory has been used or deleted.
func (u *upgradeState) unused() *major.Upgrade {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.prepared == nil {
		return nil
	}
	return u.prepared.Upgrade
}

func (u *upgradeState) setCheckpoint(lsn string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.checkpoint = lsn
}

func (u *upgradeState) lastCheckpoint() string {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.checkpoint
}

// upgradeDir is where the data directory of the new major version is built; see package major.
func (p *Postgres) upgradeDir() string { return p.dir.Sibling("upgrade") }

// newUpgrade prepares the upgrade of a data directory to the major version of this image.
func (p *Postgres) newUpgrade(old, to, user string) (*major.Upgrade, error) {
	from, err := p.programsFor(p.dataMajor())
	if err != nil {
		return nil, err
	}
	own, err := p.programsFor(p.imageMajor)
	if err != nil {
		return nil, err
	}
	u := &major.Upgrade{
		OldBin: from.Bin, NewBin: own.Bin, Major: p.imageMajor, Old: old, New: to,
		Work: p.stateFile("upgrade"), Sockets: p.opt.RunDir, User: user,
	}
	for name, value := range p.config.SettingsIn(old) {
		if concernsLibraries(name) {
			u.Settings = append(u.Settings, guc.Setting{Name: name, Value: value})
		}
	}
	env := append(from.Environ(p.envWithUserName()), p.plainSessionEnv())
	u.Run = func(ctx context.Context, path string, args []string) (string, error) {
		return p.runTool(ctx, toolSpec{name: path, args: args, env: env, dir: u.Work, input: "\n"})
	}
	return u, nil
}

// concernsLibraries reports whether the library of an extension may need a setting in order to load.
func concernsLibraries(setting string) bool {
	switch setting {
	case "shared_preload_libraries", "dynamic_library_path", "output_plugin_libraries":
		return true
	default:
		return strings.Contains(setting, ".") // an extension's own
	}
}

// plainSessionEnv undoes what the owner of a database may have set for every session there.
func (p *Postgres) plainSessionEnv() string {
	return "PGOPTIONS=" + conf.OptionsOn(p.major(), conf.PlainOptions)
}

// bootstrapSuperuser is the role that initdb created. pg_upgrade requires the same in both data directories.
func (p *Postgres) bootstrapSuperuser(ctx context.Context) (string, error) {
	out, err := p.queryPooled(ctx, forUrgent, "SELECT rolname FROM pg_authid WHERE oid = 10")
	if err != nil {
		return "", fmt.Errorf("query the bootstrap superuser: %w", err)
	}
	return out[0][0][0], nil
}

// PrepareUpgrade creates an empty data directory of this image's version beside the current one, whose server may be
// running. It fails if the data cannot be upgraded. A second call repeats the checks, and keeps the directory.
func (p *Postgres) PrepareUpgrade(ctx context.Context) error {
	err := p.prepareUpgrade(ctx)
	if err != nil {
		return fmt.Errorf("prepare an upgrade: %w", err)
	}
	return nil
}

func (p *Postgres) prepareUpgrade(ctx context.Context) error {
	if err := p.dir.CheckUpgrade(); err != nil {
		return err
	}
	if !pgmajors.UpgradeKeepsSubscriptions.In(p.dataMajor()) {
		out, err := p.queryPooled(ctx, forUrgent, "SELECT quote_ident(subname) FROM pg_subscription")
		if err != nil {
			return err
		}
		if len(out[0]) > 0 {
			return fmt.Errorf("the subscription %s would lose its table list: drop it, and create it again afterwards, with its tables empty", out[0][0][0])
		}
	}
	user, err := p.bootstrapSuperuser(ctx)
	if err != nil {
		return err
	}
	earlier := p.upgrade.unused()
	p.upgrade.swapPrepared(nil) // a step that fails may have damaged the directory
	if earlier == nil {
		err = p.DropAlternateDataDir()
	}
	if err := cmp.Or(err, p.CheckUpgradeSettings(ctx)); err != nil {
		return err
	}
	u := &preparedUpgrade{p: p}
	if u.Upgrade, err = p.newUpgrade(p.opt.DataDir, p.upgradeDir(), user); err != nil {
		return err
	}
	// Check that the logical slots can be taken along, run initdb, and have the result load their output plugins.
	initNew := func(ctx context.Context) error { return u.InitNew(ctx, earlier) }
	for _, step := range []func(context.Context) error{u.surveySlots, initNew, u.tryPlugins} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	p.upgrade.swapPrepared(u)
	return nil
}

// ErrUpgradeDeclined means that Upgrade has left the data cleanly shut down and usable.
var ErrUpgradeDeclined = errors.New("the upgrade did not begin")

// Upgrade upgrades the cleanly shut down data into the directory from PrepareUpgrade. The old data is unusable
// afterwards, even on any other failure: another server has run on them.
func (p *Postgres) Upgrade(ctx context.Context, t cluster.Timeline) (cluster.Upgraded, error) {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	u, c, err := p.takePreparedUpgrade(ctx)
	if err != nil {
		return cluster.Upgraded{}, err
	}
	// This is the point of no return. pg_upgrade starts a server on the old data, which writes WAL that no standby has,
	// and then shares its files with the new data. So the old data is marked as garbage first: whatever happens, it is
	// never started again. If the upgrade fails, this node clones a standby.
	if err := p.dir.SetPlan(garbagePlan()); err != nil {
		return cluster.Upgraded{}, err
	}
	if err = u.run(ctx, t); err == nil {
		err = u.Sync()
	}
	gone := os.RemoveAll(u.Work)
	if err != nil {
		return cluster.Upgraded{}, errors.Join(fmt.Errorf("upgrade the data: %w", err), gone, p.dir.Destroy(p.upgradeDir()))
	}
	p.upgrade.setCheckpoint(c.Checkpoint.String())
	return p.recordUpgradedDir()
}

// takePreparedUpgrade returns the upgrade from PrepareUpgrade and the data's control file, if pg_upgrade can begin.
// These are the last checks before the old data is given up.
func (p *Postgres) takePreparedUpgrade(ctx context.Context) (*preparedUpgrade, wal.Control, error) {
	u := p.upgrade.swapPrepared(nil)
	c, err := p.awaitCleanShutdown(ctx, u != nil)
	if err != nil {
		return nil, c, fmt.Errorf("upgrade the data: %w", err)
	}
	prepared, _ := os.ReadDir(p.dataFile("pg_twophase"))
	if len(prepared) > 0 { // pg_upgrade would refuse, but too late
		err = errors.New("a transaction is prepared: stop the applications that use PREPARE TRANSACTION, empty pg_prepared_xacts, and try again")
	} else {
		err = u.checkSlots(ctx, cluster.Position{Timeline: c.CheckpointTimeline, LSN: c.Checkpoint})
	}
	if err != nil {
		return nil, c, errors.Join(fmt.Errorf("%w: %w", ErrUpgradeDeclined, err), p.dir.Destroy(p.upgradeDir()))
	}
	return u, c, nil
}

// awaitCleanShutdown returns the control file of data on which pg_upgrade may run.
func (p *Postgres) awaitCleanShutdown(ctx context.Context, isPrepared bool) (wal.Control, error) {
	if err := p.awaitPreviousExit(ctx); err != nil { // a switchover does not wait for the last process to exit
		return wal.Control{}, err
	}
	if !isPrepared || p.Running() {
		return wal.Control{}, errors.New("the node has restarted since the dry run, or postgres is running")
	}
	c, err := wal.ReadControl(p.opt.DataDir)
	if err == nil && c.State != wal.StateShutDown {
		return c, errors.New("postgres did not shut down in time: try again when less is written")
	}
	return c, err
}

// recordUpgradedDir records the complete new directory as the alternate one.
func (p *Postgres) recordUpgradedDir() (cluster.Upgraded, error) {
	d, err := major.Describe(p.upgradeDir())
	if err == nil {
		err = p.dir.SetAlternate(datadir.Alternate{Path: p.upgradeDir(), Upgraded: d})
	}
	return d, err
}

// PackUpgraded streams the upgraded data for another node.
func (p *Postgres) PackUpgraded(w io.Writer) error {
	checkpoint := p.upgrade.lastCheckpoint()
	if checkpoint == "" {
		return errors.New("no upgrade has run on this node")
	}
	return major.Pack(w, p.opt.DataDir, p.upgradeDir(), checkpoint)
}

// ReceiveUpgrade builds the upgraded data directory from another node's PackUpgraded stream. The current data is left
// unchanged.
func (p *Postgres) ReceiveUpgrade(ctx context.Context, r io.Reader) (cluster.Upgraded, error) {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	err := p.DropAlternateDataDir()
	if err == nil {
		err = major.Unpack(r, p.opt.DataDir, p.upgradeDir(), upgradeSteps(ctx).Begin("receiving the upgraded data"))
	}
	if err != nil {
		return cluster.Upgraded{}, errors.Join(err, p.dir.Destroy(p.upgradeDir()))
	}
	return p.recordUpgradedDir()
}

// AlternateDataDir describes the complete data directory beside the one in use.
func (p *Postgres) AlternateDataDir() (cluster.Upgraded, error) {
	o, err := p.dir.Alternate()
	return o.Upgraded, err
}

// DropAlternateDataDir deletes the alternate data directory, and the leftovers of an upgrade or restore that never began.
func (p *Postgres) DropAlternateDataDir() error {
	p.upgrade.swapPrepared(nil)
	return errors.Join(p.dir.DropAlternate(), p.dir.Destroy(p.upgradeDir()), p.dir.Destroy(p.upgradeSourceDir()),
		p.dir.Destroy(p.restoreDir()), os.RemoveAll(p.stateFile("upgrade")))
}

// InstallAlternateDataDir makes the alternate data directory the current one. With keep, the replaced one becomes the
// alternate.
func (p *Postgres) InstallAlternateDataDir(_ context.Context, keep bool) error {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	if err := p.installAlternate(keep); err != nil {
		return fmt.Errorf("install the alternate data directory: %w", err)
	}
	return nil
}

func (p *Postgres) installAlternate(keep bool) error {
	o, err := p.dir.Alternate()
	if err != nil || o.Path == "" || p.Running() {
		return errors.Join(err, errors.New("it does not exist, or postgres is running"))
	}
	if o.Path == p.upgradeDir() && !keep { // a rollback copy must share no files, so CopyUpgrade has copied them
		if err := p.dir.LinkExtensionData(o.Path); err != nil {
			return err
		}
	}
	was, err := p.describeIfKept(keep)
	if err != nil {
		return err
	}
	if err := p.stale.MarkReplayed(); err != nil { // it comes from a backup, or may have been upgraded on a standby
		return err
	}
	return p.dir.Replace(o.Path, was)
}

// ResumeInstall completes an InstallAlternateDataDir that has failed midway, if there is one. The data may be the only
// copy, so no clone could replace it.
func (p *Postgres) ResumeInstall() error {
	unfinished := func() bool {
		plan, err := p.dir.Plan()
		// The plan is the journal of a swap of directories. Apart marks one that installs the alternate, and not a
		// clone.
		return err == nil && plan.Apart && plan.Step != datadir.StepSwapped
	}
	if !unfinished() { // the usual case must not wait for the lock, which a clone holds for as long as it runs
		return nil
	}
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	if !unfinished() || p.Running() {
		return nil
	}
	return p.dir.Recover()
}

// describeIfKept describes the current data if it is to be kept.
func (p *Postgres) describeIfKept(keep bool) (*cluster.Upgraded, error) {
	if !keep {
		return nil, nil //nolint:nilnil // nothing is kept
	}
	d, err := major.Describe(p.opt.DataDir)
	return &d, err
}
