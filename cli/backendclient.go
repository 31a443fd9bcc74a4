// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

// BackendClient prints the address of a backend's client, even behind a gateway.
func BackendClient(ctx context.Context, c Call) int {
	const usage = "client PID"
	var asJSON bool
	var node cluster.NodeName
	rest, code, done := c.parse(usage, 1, func(fs *flag.FlagSet) {
		jsonFlag(&asJSON)(fs)
		nodeFlag(fs, &node, "the backend runs on `NODE`, not on the primary")
	})
	if done {
		return code
	}
	pid := strings.TrimSpace(strings.Join(rest, ""))
	if _, err := strconv.ParseUint(pid, 10, 31); err != nil {
		return c.usageError(usage, errors.New("PID must be a number from the column pid of pg_stat_activity"))
	}
	ctx, cancel := context.WithTimeout(ctx, 2*statusTimeout)
	defer cancel()
	var out status.Client
	if _, err := c.client().call(ctx, http.MethodGet, status.PathClient+"?"+url.Values{"pid": {pid}, "node": {string(node)}}.Encode(), nil, &out); err != nil {
		return c.fail(err)
	}
	if asJSON {
		return printJSON(c, out, exitOK)
	}
	way := "which no gateway knows"
	if out.Gateway != "" {
		way = "through the gateway at " + out.Gateway
	}
	fmt.Fprintf(c.Stdout, "backend %d on %s serves %s port %d, %s\n", out.PID, out.Node, out.Address, out.Port, way)
	return exitOK
}
