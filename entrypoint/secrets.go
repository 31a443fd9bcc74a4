// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cli"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/secrets"
	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/loglevel"
	"github.com/pgquorum/pgquorum/node/archive"
)

// PGQUORUM_SECRET and PGQUORUM_GATEWAY_KEY authenticate the links between nodes and gateways, and can be replaced
// without an outage. Running processes read their secret files again. But a value in the environment, or in a file that
// was replaced, only arrives with a restart, after which the peers would refuse the container. So
// `pgquorum accept-secret` announces it first, sealed: encrypted and authenticated with the present secret.

// memberParser returns a function that parses a member's settings again, by the rules under which it has started: the
// usual ones, or else those of the first release.
func memberParser(env, args []string, hostname string, files *secrets.Files) func(env []string) (config.Config, error) {
	parse := config.Parse
	if _, _, err := parse(env, args, hostname, files.Read); err != nil {
		parse = config.ParseFormat1
	}
	return func(env []string) (config.Config, error) {
		cfg, _, err := parse(env, args, hostname, files.Read)
		if err != nil {
			return cfg, err
		}
		return cfg, archive.CheckConfig(&cfg)
	}
}

// acceptSecretCommand reads the present secret as the caller, who thereby proves the right to replace it.
func acceptSecretCommand(ctx context.Context, in invocation) int {
	sealed, err := sealInput(in)
	if err != nil {
		fmt.Fprintln(in.stderr, "pgquorum accept-secret:", err)
		return exitFailure
	}
	return operatorCommand(func(ctx context.Context, c cli.Call) int {
		return c.Send(ctx, cluster.Request{Op: cluster.OpAcceptSecret, Sealed: sealed}, in.parsed.Duration(command.Timeout))
	})(ctx, in)
}

// sealInput reads the replacement from standard input, checks that a node would start with it, and seals it.
func sealInput(in invocation) (string, error) {
	hostname, err := os.Hostname()
	if err != nil {
		return "", err
	}
	parse := memberParser(in.env, nil, hostname, secrets.NewFiles(in.env))
	present, err := parse(in.env)
	if err != nil {
		return "", fmt.Errorf("run it in a node's container, as the user who starts that: %w", err)
	}
	var value []byte
	if f, ok := in.stdin.(*os.File); !ok || !isTerminal(f) {
		value, err = bounded.ReadAll(in.stdin, bounded.MaxSettingFile)
	}
	if err != nil || strings.TrimSpace(string(value)) == "" {
		return "", cmp.Or(err, errors.New("redirect the new value to standard input; docker exec needs -i for that"))
	}
	variable := secrets.SecretVariable
	if in.parsed.Bool(command.GatewayKey) {
		variable = secrets.GatewayKeyVariable
	}
	env := slices.DeleteFunc(slices.Clone(in.env), func(kv string) bool {
		return strings.HasPrefix(kv, variable+"=") || strings.HasPrefix(kv, variable+"_FILE=")
	})
	next, err := parse(append(env, variable+"="+strings.TrimRight(string(value), "\n")))
	if err != nil {
		return "", fmt.Errorf("no node would start with that value: %w", err)
	}
	return secrets.Seal(present.Secret, variable, &next)
}

// keyFileInterval is how often a standalone gateway reads its key again. No node's command reaches it.
const keyFileInterval = 2 * time.Second

// watchGatewayKey follows the file of a standalone gateway's key until ctx ends.
func watchGatewayKey(ctx context.Context, keys *secrets.Keeper, g *gateway.Gateway, log *slog.Logger) {
	for logged, tick := "", time.Tick(keyFileInterval); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		_, notes, err := keys.Reload()
		if err != nil {
			notes = append(notes, err.Error())
		}
		if text := strings.Join(notes, "; "); text != logged {
			logged = text
			if text != "" {
				log.Warn("configuration", "reason", text)
			}
		}
		keys.Retire(secrets.GatewayKeyVariable, secrets.Holders{"the nodes": g.AcceptedKeys()})
	}
}

const askANode = "this container is a gateway: ask a node"

// gatewayRequest executes the one command that a standalone gateway takes.
func gatewayRequest(w http.ResponseWriter, r *http.Request) {
	var o cluster.Request
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4<<10)).Decode(&o)
	out := status.Outcome{OK: true, Message: "the log level is " + o.LogLevel + " on this gateway, until its container restarts"}
	if err != nil || o.Op != cluster.OpLogLevel || o.Target != "" || loglevel.Set(o.LogLevel) != nil {
		w.WriteHeader(http.StatusNotFound)
		out = status.Outcome{Message: askANode}
	}
	_ = json.NewEncoder(w).Encode(out) // fails only if the client has gone
}
