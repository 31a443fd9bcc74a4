// SPDX-License-Identifier: Apache-2.0

package command

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// The descriptions of the commands that change a running pgquorum, and not Postgres. Their effect lasts until the
// container restarts. accept-secret prepares a change of the nodes' shared secret: they accept both the old and the new
// one, so they can be recreated one at a time.

// Parameters of the commands that change pgquorum's own processes.
var (
	GatewayKey = Param{Name: "gateway_key", Help: "the value is a PGQUORUM_GATEWAY_KEY, and not a PGQUORUM_SECRET"}
	logLevel   = Param{Name: "level", Kind: KindText, Placeholder: "LEVEL", Positional: true, Missing: "give the level: " + logLevels}
)

const logLevels = "debug, info, warn or error"

func processCommands() []Spec {
	return []Spec{
		{
			Op: cluster.OpLogLevel, Help: "set the level of pgquorum's own log on all nodes, until they restart",
			Params: []Param{logLevel, Node.described("the one node whose level changes"), Timeout}, Build: buildLogLevel,
			Examples: []Example{{"debug", "on all nodes; in a gateway's container, on that gateway"}, {"info --node pg3", "only on pg3"}},
		},
		{
			Op: cluster.OpAcceptSecret, Help: "have all nodes accept a new secret from standard input, until they restart",
			Params: []Param{GatewayKey, Timeout}, Build: build,
			Examples: []Example{{"< new-secret", "before you recreate the nodes with it"}, {"--gateway-key < new-key", "before you recreate the gateways, and then the nodes"}},
		},
	}
}

func buildLogLevel(a Args) (cluster.Request, error) {
	level := strings.ToLower(strings.TrimSpace(a.Text(logLevel)))
	if !slices.Contains([]string{"debug", "info", "warn", "error"}, level) {
		return cluster.Request{}, fmt.Errorf("%q is not a log level: give %s", a.Text(logLevel), logLevels)
	}
	return cluster.Request{Target: a.Node(), LogLevel: level}, nil
}
