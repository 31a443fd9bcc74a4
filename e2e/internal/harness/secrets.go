// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/gateway"
)

// Secrets are the two values that links are authenticated with.
type Secrets struct{ Secret, GatewayKey string }

// NewSecrets returns random ones.
func NewSecrets() Secrets { return Secrets{rand.Text() + rand.Text(), rand.Text() + rand.Text()} }

// SecretFile returns the path on this host of one of the compose file's secrets.
func (tc *Cluster) SecretFile(name string) string {
	for _, kv := range tc.Environ() {
		if dir, found := strings.CutPrefix(kv, "PGQUORUM_SECRETS="); found {
			return filepath.Join(dir, name)
		}
	}
	return ""
}

// WriteSecrets overwrites the files, and returns what they held.
func (tc *Cluster) WriteSecrets(s Secrets) (old Secrets) {
	tc.T.Helper()
	swap := func(name, value string) string {
		was, err := os.ReadFile(tc.SecretFile(name))
		tc.Must(errors.Join(err, os.WriteFile(tc.SecretFile(name), []byte(value+"\n"), 0o600)))
		return strings.TrimSpace(string(was))
	}
	return Secrets{swap("pgquorum_secret", s.Secret), swap("pgquorum_gateway_key", s.GatewayKey)}
}

// CheckSecrets fails unless a peer and a gateway with these secrets would trust each node, or if !trusted none.
func (tc *Cluster) CheckSecrets(ctx context.Context, s Secrets, trusted bool) error {
	secret, err1 := certs.StretchKey(s.Secret, "")
	key, err2 := certs.StretchKey(s.GatewayKey, "")
	member, err3 := secret.Member("test")
	guest, err4 := key.Gateway("test")
	tc.Must(errors.Join(err1, err2, err3, err4))
	for _, node := range tc.Nodes() {
		res, err := docker.Command(ctx, "inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", tc.ContainerOf(node).ID)
		ip := net.ParseIP(strings.TrimSpace(res.Stdout))
		if ip == nil {
			return errors.Join(err, errors.New(node+" has no address"))
		}
		asGateway := guest.ClientTLS(cluster.NodeName(node))
		asGateway.NextProtos = []string{gateway.Protocol}
		for _, conf := range []*tls.Config{member.ClientTLS(cluster.NodeName(node)), asGateway} {
			c, err := (&tls.Dialer{Config: conf}).DialContext(ctx, "tcp", net.JoinHostPort(ip.String(), "7432"))
			if err == nil {
				_ = c.Close()
			}
			if _, distrusted := errors.AsType[*tls.CertificateVerificationError](err); (trusted && err != nil) || (!trusted && !distrusted) {
				return errors.Join(err, fmt.Errorf("%s %v: the secret should be in use: %v", node, conf.NextProtos, trusted))
			}
		}
	}
	return nil
}

// AwaitNoProblem waits until no node has a problem of this code.
func (tc *Cluster) AwaitNoProblem(code cluster.ProblemCode) {
	tc.T.Helper()
	tc.Eventually("the end of "+string(code), func(context.Context) error {
		left := tc.StatusDoc().Problems.With(code)
		return ErrorIf(len(left) > 0, fmt.Sprint(left))
	})
}
