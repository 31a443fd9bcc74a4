// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// GatewayKey is the key that the nodes of the shipped file have.
func (tc *Cluster) GatewayKey() string {
	tc.T.Helper()
	key, err := tc.Exec(tc.Ctx, "pg1", "cat /run/secrets/pgquorum_gateway_key")
	tc.Must(err)
	return key
}

// StartGateway starts a gateway with the network alias db on the slot's GatewayPort.
func (tc *Cluster) StartGateway() docker.Container {
	tc.T.Helper()
	g := StartContainer(tc.T, docker.Options{
		Name: tc.Slot.Name + "-gateway",
		Args: []string{"pgquorum", "gateway"}, Env: []string{"PGQUORUM_PEERS=" + strings.Join(tc.Nodes(), ","), "PGQUORUM_GATEWAY_KEY=" + tc.GatewayKey()},
		Flags: []string{"--network", tc.Project() + "_default", "--network-alias", "db", "--tmpfs", "/var/lib/postgresql", "-p", fmt.Sprintf("127.0.0.1:%d:5432", tc.Slot.GatewayPort())},
	})
	tc.Must(docker.Wait(Deadline(tc.T, HangTimeout), "the gateway to be ready", func(ctx context.Context) error { return GatewayReady(ctx, g) }))
	return g
}

// GatewayReady returns nil if a gateway's health check reports that clients reach a primary.
func GatewayReady(ctx context.Context, g docker.Container) error {
	res, err := g.Exec(ctx, "pgquorum", "health", "--ready")
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("not ready: %s", res.Stderr)
	}
	return err
}

// NodeGatewayEnv turns the gateway of every node on.
func NodeGatewayEnv() map[string]string {
	return map[string]string{"PGQUORUM_GATEWAY_PORT": "6432"}
}

// StartGatewayIn starts a gateway, which has the name "gateway" in the network of its nodes.
func StartGatewayIn(t *testing.T, network, peers, key string, env ...string) docker.Container {
	t.Helper()
	g := StartContainer(t, docker.Options{
		Args: []string{"pgquorum", "gateway"}, Env: append([]string{"PGQUORUM_PEERS=" + peers, "PGQUORUM_GATEWAY_KEY=" + key}, env...),
		Flags: []string{"--network", network, "--network-alias", "gateway", "--tmpfs", "/var/lib/postgresql"},
	})
	if err := docker.Wait(Deadline(t, HangTimeout), "the gateway to be ready", func(ctx context.Context) error { return GatewayReady(ctx, g) }); err != nil {
		t.Fatal(err)
	}
	return g
}

// FromSpares follows a select list, and finds the spares of gateways on a node.
const FromSpares = " from pg_stat_activity where state = 'idle' and query like '/* pgquorum_spare */%'"
