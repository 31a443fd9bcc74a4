// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"path/filepath"

	"github.com/pgquorum/pgquorum/entrypoint/internal/notify"
)

// notify reports the cluster's events to the webhook of PGQUORUM_NOTIFY.
func (n *node) notify(ctx context.Context) error {
	cfg := &n.opt.Config
	hook, err := notify.NewWebhook(cfg.Notify.Reveal())
	if err != nil {
		return err
	}
	notifier := notify.Notifier{
		Webhook: hook, Cluster: cfg.Cluster, View: apiNode{n}.View, Store: n.kv, Log: n.log,
		File: filepath.Join(n.opt.Postgres.StateDir, "notified.json"),
	}
	notifier.Run(ctx)
	return nil
}
