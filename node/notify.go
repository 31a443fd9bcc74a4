// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"path/filepath"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/node/notify"
)

// notify reports the cluster's events to the webhook of PGQUORUM_NOTIFY.
func (n *node) notify(ctx context.Context, url config.Secret) error {
	cfg := &n.opt.Config
	hook, err := notify.NewWebhook(url.Reveal())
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

// heartbeat calls the URL of PGQUORUM_NOTIFY_ALIVE while all is well.
func (n *node) heartbeat(ctx context.Context, url config.Secret) error {
	hook, err := notify.NewWebhook(url.Reveal())
	if err != nil {
		return err
	}
	(&notify.Heartbeat{Webhook: hook, View: apiNode{n}.View, Log: n.log}).Run(ctx)
	return nil
}
