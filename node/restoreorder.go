// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/backup/restoreorder"
	"github.com/pgquorum/pgquorum/cluster"
)

// PGQUORUM_RESTORE_ONCE names a file with a recovery target: an order to create the cluster from a backup. The founder,
// the node that creates the cluster's first data, deletes the file after the restore. So the variable can stay set, and
// the order is still carried out only once. The order is pending as long as the file exists.

func (n *node) restoreOrder() restoreorder.Order { return restoreorder.Order(n.opt.Config.RestoreOnce) }

// completeRestoreOrder runs on the founder when its data is complete, and before any client can use it. Data that the volume
// had before leaves the order pending: only a restore writes the file of the key-value store.
func (n *node) completeRestoreOrder() error {
	_, err := os.Stat(n.restoredStoreFile())
	restored := err == nil
	if !restored {
		return nil
	}
	err = n.restoreOrder().Complete()
	if err != nil {
		return fmt.Errorf("delete the file of PGQUORUM_RESTORE_ONCE: %w", err)
	}
	return nil
}

// watchRestoreOrder reports an order that is pending although the cluster has data, until the user withdraws it.
//
// The founder deletes the order before the cluster leaves its blank phase. So the phase is read first: an order that still
// exists after that was not carried out.
func (n *node) watchRestoreOrder(ctx context.Context, settings agent.BackupSettings) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		state := n.fsm.State()
		hasData := state != nil && state.Phase != cluster.PhaseBlank
		pending := n.restoreOrder().Pending()
		refused := hasData && pending
		if refused != settings.OrderRefused {
			settings.OrderRefused = refused
			n.loop.Post(settings)
		}
		if !pending {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}
