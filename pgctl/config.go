// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/server/pgconfig"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// The methods of this file forward to package pgconfig, which has the details. They concern three things:
//
//   - The cluster's configuration: the user's settings and rules, which are replicated to every node's files. A value
//     in which a node differs is its own.
//   - The managed settings: those that failover depends on, which override the user's.
//   - The gate: a pg_hba.conf that, while it is closed, rejects every role but pgquorum's, as during a promotion.

// Settings are the managed settings that change while the cluster runs.
type Settings = pgconfig.Settings

// StandbySettings returns the settings of a node that is not the primary. Its commits wait for a standby that does not
// exist.
func StandbySettings() Settings {
	return Settings{SyncNames: []string{conf.PlaceholderStandby}, SyncK: 1, SyncCommit: "on", Recovery: true}
}

// SetClusterConfig passes on the replicated state, and reports whether that concerns the files.
func (p *Postgres) SetClusterConfig(c confsync.Cluster) (changed bool) { return p.config.SetCluster(c) }

// SyncConfig takes up edits of the files, and writes the cluster's configuration into them.
func (p *Postgres) SyncConfig(ctx context.Context) (*cluster.ConfigStatus, *cluster.ChangeConfig) {
	return p.config.Sync(ctx)
}

// DropOwnConfig gives up this node's own values of the named settings and files, or of all, for the cluster's.
func (p *Postgres) DropOwnConfig(ctx context.Context, names []string) error {
	return p.config.DropOwn(ctx, names)
}

// ReloadConfig reloads Postgres, and returns when edits of its files have been taken up.
func (p *Postgres) ReloadConfig(ctx context.Context) error { return p.config.ReloadAndSync(ctx) }

// CheckConfig returns why Postgres would not accept these changes of the cluster's configuration on this node.
func (p *Postgres) CheckConfig(ctx context.Context, edits cluster.ConfigEdits) error {
	return p.config.Check(ctx, edits)
}

// DescribeConfig returns this node's configuration, with values.
func (p *Postgres) DescribeConfig() cluster.NodeConfig { return p.config.Describe() }

// UndoOverrides resets managed settings that were changed by ALTER SYSTEM, and returns them.
func (p *Postgres) UndoOverrides(ctx context.Context) ([]guc.Setting, error) {
	return p.config.UndoOverrides(ctx)
}

// Apply writes the managed settings durably and reloads a running Postgres. Sessions may still use the old values when
// it returns: see Settle and CheckSettings.
func (p *Postgres) Apply(_ context.Context, s Settings) error { return p.config.Apply(s) }

// SkipWALInitZero sets whether Postgres creates WAL segments without zero-filling them.
func (p *Postgres) SkipWALInitZero(on bool) error { return p.config.SkipWALInitZero(on) }

// Reload regenerates our files, because the user's may have changed, and reloads Postgres.
func (p *Postgres) Reload() error { return p.config.Reload() }

// CheckSettings returns an error unless a new session shows the last applied settings.
func (p *Postgres) CheckSettings(ctx context.Context) error { return p.config.CheckSettings(ctx) }

// AwaitSettings waits until a new session shows the managed settings that were applied last.
func (p *Postgres) AwaitSettings(ctx context.Context) error {
	_, err := p.config.AwaitSettings(ctx)
	return err
}

// RefuseWrites turns default_transaction_read_only on or off for the transactions that begin from now on.
func (p *Postgres) RefuseWrites(ctx context.Context, refuse bool) error {
	return p.config.RefuseWrites(ctx, refuse)
}

// Args returns the user's server arguments, followed by the limits that the data requires.
func (p *Postgres) Args() []string { return p.config.ServerArgs() }

// AdmitMembers ensures that the standby of every linked member may connect.
func (p *Postgres) AdmitMembers() error { return p.config.AdmitMembers() }

// RefreshHBA writes pg_hba.conf and pg_ident.conf again if the user's files or the addresses of members have changed.
func (p *Postgres) RefreshHBA() (changed bool, err error) { return p.config.RefreshHBA() }

// CheckHBA describes what is wrong with the user's pg_hba.conf or pg_ident.conf, or returns "".
func (p *Postgres) CheckHBA(ctx context.Context) (string, error) {
	why, _, err := p.config.CheckHBA(ctx)
	return why, err
}

// CheckLogins is CheckHBA, and also reports whether the rules in effect reject every network client.
func (p *Postgres) CheckLogins(ctx context.Context) (why string, admitsNobody bool, err error) {
	return p.config.CheckHBA(ctx)
}

// CloseGateFor applies s, admits only our roles, and terminates every other session (PROTOCOL 1.10).
func (p *Postgres) CloseGateFor(ctx context.Context, s Settings) error {
	return p.config.CloseGateFor(ctx, s)
}

// AwaitGateDrained waits until all sessions that closing the gate has terminated are gone.
func (p *Postgres) AwaitGateDrained(ctx context.Context) error { return p.config.AwaitGateDrained(ctx) }

// OpenGate admits clients.
func (p *Postgres) OpenGate(ctx context.Context) error { return p.config.OpenGate(ctx) }

// OpenGateFor opens the gate and applies s with the same reload.
func (p *Postgres) OpenGateFor(ctx context.Context, s Settings) error {
	return p.config.OpenGateFor(ctx, s)
}

// OwnCertificates lists the SHA-256 of each certificate of the user's that Postgres may present.
func (p *Postgres) OwnCertificates() string { return p.config.OwnCertificates() }
