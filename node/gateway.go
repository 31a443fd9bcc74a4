// SPDX-License-Identifier: Apache-2.0

package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/certfile"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/node/gatewayproc"
)

// The node's side of the gateways, the proxies that lead clients to the primary. A node may run one itself, as a child
// process. To every gateway it tells which nodes there are and whether it serves. A gateway that authenticates clients
// itself, so that it can log them in again after a failover, also gets SCRAM verifiers and a certificate here.

// openGatewayPorts opens the ports of this node's own gateway.
func (n *node) openGatewayPorts(ctx context.Context) error {
	cfg := &n.opt.Config
	certificate := certfile.Pair{Cert: cfg.GatewayCertFile, Key: cfg.GatewayCertKey}
	if _, err := certificate.Load(); err != nil {
		return err
	}
	ports, err := gatewayproc.Listen(ctx, cfg.Listen, cfg.GatewayPort)
	if err != nil {
		return err
	}
	n.gatewayProc, err = gatewayproc.New(gatewayproc.Options{
		Order: gatewayproc.ChildConfig{
			Nodes: gatewayproc.Nodes(cfg.Members), MaxLag: time.Duration(cfg.GatewayMaxLag),
			Spares: cfg.GatewaySpares, Outcomes: cfg.GatewayOutcomes, DecodableMarkers: cfg.GatewayMarkers,
			HBA: cfg.GatewayHBA, TLSOnly: cfg.GatewayTLS == config.TLSRequire, Wait: cfg.GatewayWait, LogFormat: cfg.LogFormat,
			AddressFile: filepath.Join(n.opt.Postgres.StateDir, gatewayproc.AddressFile), Certificate: certificate,
		},
		Children: n.opt.Children, Log: n.log,
		// For log timestamps.
		Env: slices.DeleteFunc(slices.Clone(n.opt.Postgres.Env), func(kv string) bool { return !strings.HasPrefix(kv, "TZ=") }),
	}, ports)
	nodeSecrets{n}.updateGateway()
	return err
}

// gatewayNodes returns all known nodes, including this one, for gateways. A node is listed once for each address.
func (k *links) gatewayNodes() []gateway.Node {
	var all []config.Peer
	for _, p := range k.peers() {
		all = append(all, config.Peer(p))
	}
	slices.SortFunc(all, func(a, b config.Peer) int { return cmp.Compare(a.Name, b.Name) })
	var reached []gateway.Node
	last := k.book.All()
	for _, p := range all {
		if last[p.Name] != "" {
			reached = append(reached, gateway.Node{Name: p.Name, Address: last[p.Name]})
		}
	}
	return append(gatewayproc.Nodes(all), reached...)
}

// volumes returns this node's incarnation, the random ID of its volume, and the removed ones, so that gateways avoid a
// replaced machine that is switched on again.
func (k *links) volumes() (own cluster.Incarnation, removed []cluster.Incarnation) {
	if s := k.n.fsm.State(); s != nil {
		removed = s.Removed
	}
	return k.n.opt.Agent.Self, removed
}

// service reports to gateways what this node currently offers clients.
func (n *node) service(ctx context.Context) (s view.Service, err error) {
	defer func() { s.GatewayKeys = n.secrets.Current().GatewayKeys }()
	// A node of a standby cluster serves only reads. The first offer is its own report, and former is the cluster that
	// was demoted, if any.
	if standby := n.standby.Load(); standby != nil {
		return view.Service{Cluster: standby.former(), Reads: standby.offers[0].Follow.Reads(), Port: n.opt.Agent.Port}, nil
	}
	if l := n.links.loop(); l != nil { // else it is not part of a cluster yet
		err = l.Query(ctx, func(m *agent.Machine) { s = m.Service() })
	}
	s.UnloggedID = n.pg.UnloggedID()
	return s, err
}

// gatewayLogin gives a gateway a role's SCRAM verifier or, without a user, the server certificate.
func (n *node) gatewayLogin(ctx context.Context, user string) (gateway.LoginInfo, error) {
	if n.standby.Load() != nil {
		return gateway.LoginInfo{}, errors.New("a standby cluster serves only the read port, until pgquorum promote")
	}
	st := n.fsm.State()
	if st == nil || st.Seed == "" {
		return gateway.LoginInfo{}, errors.New("the cluster is not formed yet")
	}
	if user != "" {
		v, salt, err := n.pg.LoginSecret(ctx, user)
		if err != nil {
			return gateway.LoginInfo{}, err
		}
		delay, err := n.clients.AuthDelay(ctx)
		return gateway.LoginInfo{Verifier: v, Salt: salt, AuthDelay: delay}, err
	}
	service, err := n.service(ctx)
	if err != nil {
		return gateway.LoginInfo{}, err
	}
	info, err := n.gatewayCertificate(st, service.Keys)
	info.OwnCerts = n.pg.OwnCertificates()
	return info, err
}

// gatewayCertificate issues a gateway's certificate. The CAs include the one that this node's Postgres still uses, at
// its step of the key rotation.
func (n *node) gatewayCertificate(st *cluster.State, step uint64) (gateway.LoginInfo, error) {
	files, err := certs.PostgresOf(st.CurrentSeed(), slices.Concat(n.opt.Config.CertNames, loopbackNames)...)
	if err != nil {
		return gateway.LoginInfo{}, err
	}
	oldest := st.CurrentSeed().Generation
	if step == st.KeyStep()-1 { // Postgres is one step behind the cluster
		oldest = cluster.KeyGenerationAt(step)
	}
	cas, err := certs.PostgresCAs(st.Seeds(oldest))
	return gateway.LoginInfo{Cert: string(files.Cert), Key: string(files.Key), CA: string(cas)}, err
}

const maxRuleLength = 200 // bytes

// gatewayTrustProblem returns why a gateway at this address must not route clients to this node (PROTOCOL 16.9), or "".
func (n *node) gatewayTrustProblem(ctx context.Context, from netip.Addr) string {
	n.clients.Refresh(ctx)
	rule := n.pg.TrustRule(ctx, from)
	if rule == "" {
		return ""
	}
	if len(rule) > maxRuleLength {
		rule = strings.ToValidUTF8(rule[:maxRuleLength], "") + "..."
	}
	return fmt.Sprintf("any client that reaches the gateway could log in without a password, because this line of the node's pg_hba.conf lets "+
		"the gateway's address %s in, but not everybody: %s. Set PGQUORUM_GATEWAY_HBA=on on the nodes, "+
		"or put this line before it: host all,replication all %s scram-sha-256",
		from, rule, netip.PrefixFrom(from, from.BitLen()))
}
