// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"crypto/tls"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/secrets"
	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/internal/loglevel"
	"github.com/pgquorum/pgquorum/node/archive"
	"github.com/pgquorum/pgquorum/node/sockets"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// Members authenticate each other with certificates derived from PGQUORUM_SECRET, and gateways with ones derived from
// PGQUORUM_GATEWAY_KEY. Both can be replaced while the cluster runs, but not everywhere at the same instant. So during
// such a rotation a node accepts the former value too. Peers report a fingerprint of their current value on their
// links, and the former one is retired once every holder, that is everybody who needs the key, reports the replacement.

// nodeSecrets brings new secrets and log levels to the parts of a running node (PROTOCOL 9.17).
type nodeSecrets struct{ n *node }

// rotationInterval is how often a node checks whether its former keys are still needed.
const rotationInterval = 500 * time.Millisecond

func (s nodeSecrets) open() (err error) {
	n := s.n
	if n.secrets != nil {
		n.secrets.UseDir(n.opt.Postgres.StateDir) // a node that has left must not write to its volume
		return nil
	}
	n.secrets, err = secrets.New(n.opt.Agent.Name, n.opt.Config, n.opt.Reread, n.opt.Postgres.StateDir, n.log)
	return err
}

// serverTLS returns the TLS configuration of the raft port: gateway certificates for gateways, member certificates for
// everyone else. Without PGQUORUM_GATEWAY_KEY no gateway is accepted.
func (s nodeSecrets) serverTLS() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		now := s.n.secrets.Current()
		id, protocols := now.Member, []string(nil)
		if now.Gateway != nil && slices.Contains(hello.SupportedProtos, gateway.Protocol) {
			id, protocols = now.Gateway, []string{gateway.Protocol}
		} else if slices.Contains(hello.SupportedProtos, copyProtocol) {
			protocols = []string{copyProtocol}
		} else if s.n.server != nil && slices.Contains(hello.SupportedProtos, unloggedProtocol) {
			protocols = []string{unloggedProtocol}
		} else if slices.Contains(hello.SupportedProtos, transport.TrialProtocol) {
			protocols = []string{transport.TrialProtocol}
		} else if s.n.relayed != nil && slices.Contains(hello.SupportedProtos, sockets.RelayProtocol) {
			protocols = []string{sockets.RelayProtocol}
		}
		conf := id.ServerTLS()
		conf.NextProtos = protocols
		return conf, nil
	}}
}

func (s nodeSecrets) clientTLS() *tls.Config { return s.n.secrets.Current().Member.ClientTLS("") }

func (s nodeSecrets) tokens() (token, verbatim string) {
	cfg := s.n.secrets.Current().Config
	return cfg.APIToken.Reveal(), cfg.Verbatim.APIToken.Reveal()
}

func (s nodeSecrets) updateGateway() {
	ring := s.n.secrets.Current().Gateways
	s.n.gatewayProc.Update(ring.Current, ring.Others(), loglevel.Name())
}

// rerun returns a function that calls run with one of the secrets, and restarts it whenever that changes.
func (s nodeSecrets) rerun(of func(*config.Config) config.Secret, run func(context.Context, config.Secret) error) func(context.Context) error {
	return func(ctx context.Context) error { return s.n.secrets.Rerun(ctx, of, run) }
}

// run passes each change on to peers and children, and ends rotations.
func (s nodeSecrets) run(ctx context.Context) {
	for n, now := s.n, s.n.secrets.Current(); ; {
		var again <-chan time.Time
		if now.Rotating() {
			again = time.After(rotationInterval)
		}
		select {
		case <-ctx.Done():
			return
		case <-again:
		case <-now.Replaced:
			now = n.secrets.Current()
			if tr := n.tr.Load(); tr != nil {
				tr.RefreshHello()
			}
			s.updateGateway()
			if k := n.backups.Load(); k != nil {
				k.SetCredentials(archive.Credentials(now.Config))
			}
		}
		n.links.post(agent.RotationSeen{Unfinished: strings.Join(s.FinishRotation(), "; ")})
	}
}

func (s nodeSecrets) memberNames() (names []cluster.NodeName) {
	if st := s.n.fsm.State(); st != nil {
		for _, m := range st.Members {
			names = append(names, m.Name)
		}
		return names
	}
	for _, p := range s.n.opt.Config.Members {
		names = append(names, p.Name)
	}
	return names
}

// holders lists the other members, linked or not, and the linked gateways, each with the fingerprint of its key. That
// of an absent member is empty, so the former key stays valid for its return.
func (s nodeSecrets) holders() (ofSecret, ofGatewayKey secrets.Holders) {
	ofSecret, ofGatewayKey = secrets.Holders{}, secrets.Holders{}
	for _, name := range s.memberNames() {
		if name != s.n.opt.Agent.Name {
			ofSecret[string(name)], ofGatewayKey[string(name)] = "", ""
		}
	}
	if tr := s.n.tr.Load(); tr != nil {
		for _, l := range tr.Links() {
			name := string(l.Peer.Name)
			ofSecret[name], ofGatewayKey[name] = l.Peer.Secret, l.Peer.GatewayKey
			if l.Peer.GatewayKey == "" {
				delete(ofGatewayKey, name)
			}
		}
	}
	for _, g := range s.n.gateways.Gateways() {
		ofGatewayKey["the gateway "+g.Name+" at "+g.Address] = g.Key
	}
	return ofSecret, ofGatewayKey
}

// FinishRotation retires the former keys that nobody needs any more, and says what is left to do.
func (s nodeSecrets) FinishRotation() (unfinished []string) {
	ofSecret, ofGatewayKey := s.holders()
	unfinished = []string{s.n.secrets.Retire(secrets.SecretVariable, ofSecret), s.n.secrets.Retire(secrets.GatewayKeyVariable, ofGatewayKey)}
	return slices.DeleteFunc(unfinished, func(text string) bool { return text == "" })
}

func (s nodeSecrets) ReloadSecrets() (changed, notes []string, err error) {
	changed, notes, err = s.n.secrets.Reload()
	if s.n.links.loop() == nil && archive.Credentials(s.n.secrets.Current().Config) != archive.Credentials(&s.n.opt.Config) {
		notes = append(notes, "backups are read with the old keys until the container restarts")
	}
	return changed, notes, err
}

func (s nodeSecrets) AcceptSecret(sealed string) ([]string, error) { return s.n.secrets.Accept(sealed) }

// SetLogLevel need not tell the backup process, which gets the level with each state.
func (s nodeSecrets) SetLogLevel(level string) error {
	err := loglevel.Set(level)
	s.updateGateway()
	return err
}
