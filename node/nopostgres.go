// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/replication/discarded"
	"github.com/pgquorum/pgquorum/pgctl/replication/xactstatus"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// errWitness is returned for anything that needs Postgres.
var errWitness = errors.New("a witness has no Postgres")

// noPostgres stands in for Postgres on a witness. It embeds no interface, so that the compiler finds a missing method.
type noPostgres struct{}

func (noPostgres) Kill() error                                               { return nil }
func (noPostgres) MissingLibraries(string) string                            { return "" }
func (noPostgres) CollationMismatch(context.Context, string) (string, error) { return "", errWitness }
func (noPostgres) CheckConfig(context.Context, cluster.ConfigEdits) error    { return errWitness }
func (noPostgres) DropOwnConfig(context.Context, []string) error             { return errWitness }
func (noPostgres) ReloadConfig(context.Context) error                        { return errWitness }
func (noPostgres) CheckHBA(context.Context) (string, error)                  { return "", errWitness }
func (noPostgres) DescribeConfig() cluster.NodeConfig                        { return cluster.NodeConfig{} }

func (noPostgres) SetCredentials(pgctl.Credentials) {}
func (noPostgres) Recover(context.Context) error    { return nil }
func (noPostgres) Disk(context.Context) (pgctl.Disk, error) {
	return pgctl.Disk{Kind: pgctl.Empty}, nil
}
func (noPostgres) PackUpgraded(io.Writer) error                 { return errWitness }
func (noPostgres) Discarded() []discarded.Summary               { return nil }
func (noPostgres) Args() []string                               { return nil }
func (noPostgres) Running() bool                                { return false }
func (noPostgres) UnloggedID() uint64                           { return 0 }
func (noPostgres) Exits() <-chan pgctl.Exit                     { return nil }
func (noPostgres) Reload() error                                { return errWitness }
func (noPostgres) AdmitMembers() error                          { return nil }
func (noPostgres) TrustRule(context.Context, netip.Addr) string { return "" }
func (noPostgres) OwnCertificates() string                      { return "" }
func (noPostgres) LoginSecret(context.Context, string) (string, string, error) {
	return "", "", errWitness
}
func (noPostgres) Replication() xactstatus.Replication    { return xactstatus.Replication{} }
func (noPostgres) SetClusterConfig(confsync.Cluster) bool { return false }
func (noPostgres) SyncConfig(context.Context) (*cluster.ConfigStatus, *cluster.ChangeConfig) {
	return nil, nil
}

// inactivePostgres stands in for Postgres on an inactive node. It reports what is known without a server.
type inactivePostgres struct {
	noPostgres
	opt pgctl.Options
}

func (inactivePostgres) Reload() error    { return errors.New("this node runs no Postgres") }
func (u inactivePostgres) Args() []string { return u.opt.ServerArgs }
func (u inactivePostgres) Discarded() []discarded.Summary {
	return discarded.Load(datadir.New(datadir.Options{Path: u.opt.DataDir, State: u.opt.StateDir}).Diverged())
}

// runInactive runs a member that cannot use the data on its volume. It reports why and changes nothing, because the
// previous image can often still use the data.
func (n *node) runInactive(ctx context.Context) (int, error) {
	empty := ""
	n.clusterID.Store(&empty)
	if err := (nodeSecrets{n}).open(); err != nil {
		return exitFailure, err
	}
	n.pg = inactivePostgres{opt: n.opt.Postgres}
	n.operator = newOperator(n)
	servers, err := n.servers(ctx)
	if err != nil {
		return exitFailure, err
	}
	stop := n.startComponents(ctx, servers)
	defer stop()
	tick := time.NewTicker(waitLogMinInterval)
	defer tick.Stop()
	for logged := (waitLog{at: -waitLogInterval}); ; {
		n.reportWaiting(&logged, waitReason{why: n.opt.Old.Waits, inactive: true})
		select {
		case err := <-n.fatal:
			return exitFailure, err
		case <-ctx.Done():
			return exitOK, nil
		case <-n.opt.Stop:
			return exitOK, nil
		case <-tick.C:
		}
	}
}
