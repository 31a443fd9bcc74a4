// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// gatewayKey is the key that the nodes of the shipped file have.
func (tc *testCluster) gatewayKey() string {
	tc.t.Helper()
	key, err := tc.exec(tc.ctx, "pg1", "cat /run/secrets/pgquorum_gateway_key")
	tc.must(err)
	return key
}

// startGateway starts a gateway with the network alias db and a published port.
func (tc *testCluster) startGateway(port int) docker.Container {
	tc.t.Helper()
	g := startContainer(tc.t, docker.Options{
		Args: []string{"pgquorum", "gateway"}, Env: []string{"PGQUORUM_PEERS=" + strings.Join(tc.Nodes(), ","), "PGQUORUM_GATEWAY_KEY=" + tc.gatewayKey()},
		Flags: []string{"--network", tc.Project() + "_default", "--network-alias", "db", "--tmpfs", "/var/lib/postgresql", "-p", fmt.Sprintf("127.0.0.1:%d:5432", port)},
	})
	tc.must(docker.Wait(deadline(tc.t, 30*time.Second), "the gateway to be ready", func(ctx context.Context) error { return gatewayReady(ctx, g) }))
	return g
}

// gatewayReady returns nil if a gateway's health check reports that clients reach a primary.
func gatewayReady(ctx context.Context, g docker.Container) error {
	res, err := g.Exec(ctx, "pgquorum", "health", "--ready")
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("not ready: %s", res.Stderr)
	}
	return err
}

// nodeGatewayEnv turns the gateway of every node on.
func nodeGatewayEnv() map[string]string {
	return map[string]string{"PGQUORUM_GATEWAY_PORT": "6432"}
}
