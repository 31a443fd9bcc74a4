// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/pgquorum/pgquorum/cluster"
)

// A major upgrade normally runs pg_upgrade --link on the primary, which uses up its old data, while a standby keeps
// that for a rollback. With one data node there is no such standby, so pg_upgrade runs on a copy. Its result is
// recorded as the alternate data directory: a complete one beside the one in use, which the cluster can then decide to
// switch to.

// upgradeSourceDir is the copy of the data on which the only data node runs pg_upgrade.
func (p *Postgres) upgradeSourceDir() string { return p.dir.Sibling("upgrade-source") }

// CopyUpgrade is the upgrade of the only data node. It writes nothing to the data in use, which can therefore serve
// after any failure, and be kept for a rollback (PROTOCOL 20.15).
type CopyUpgrade struct{ p *Postgres }

// CopyUpgradeOf returns that of a node.
func CopyUpgradeOf(p *Postgres) CopyUpgrade { return CopyUpgrade{p} }

// Prepare is PrepareUpgrade, but first checks that both versions of the data fit.
func (c CopyUpgrade) Prepare(ctx context.Context) error {
	p := c.p
	source := p.dir.CopyAt(p.upgradeSourceDir())
	err := source.CheckSpace()
	if err != nil { // what an earlier call or attempt has left is free space
		err = cmp.Or(p.DropAlternateDataDir(), source.CheckSpace())
	}
	if err != nil {
		return err
	}
	return p.PrepareUpgrade(ctx)
}

// Run upgrades a copy of the cleanly shut down data into the directory from Prepare, and records that as the alternate one.
func (c CopyUpgrade) Run(ctx context.Context, t cluster.Timeline) (cluster.Upgraded, error) {
	p := c.p
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	u, _, err := p.takePreparedUpgrade(ctx)
	if err != nil {
		return cluster.Upgraded{}, err
	}
	// The copy is gone for good before the result is recorded. They share their tablespaces' locations, and a half
	// deleted copy no longer tells which files there are its own.
	err = errors.Join(c.upgradeCopy(ctx, u, t), os.RemoveAll(u.Work), p.dir.Destroy(p.upgradeSourceDir()))
	if err == nil {
		err = u.Sync()
	}
	if err != nil {
		return cluster.Upgraded{}, errors.Join(fmt.Errorf("upgrade a copy of the data: %w", err), p.dir.Destroy(p.upgradeDir()))
	}
	return p.recordUpgradedDir()
}

func (c CopyUpgrade) upgradeCopy(ctx context.Context, u *preparedUpgrade, t cluster.Timeline) error {
	u.Old = c.p.upgradeSourceDir()
	source := c.p.dir.CopyAt(u.Old)
	if err := source.Make(ctx, upgradeSteps(ctx).Begin("copying the data")); err != nil {
		return err
	}
	upgradeSteps(ctx).Begin("running pg_upgrade")
	ctx, cancel := context.WithTimeout(ctx, cluster.UpgradeLimit)
	defer cancel()
	if err := u.run(ctx, t); err != nil {
		return err
	}
	// pg_upgrade ignores the directories that some extensions keep in the data directory.
	return source.MoveExtensionData(u.New)
}
