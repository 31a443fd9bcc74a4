// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster/command"
)

// BackendClient prints the address of a backend's client, even behind a gateway.
func BackendClient(ctx context.Context, c Call) int {
	a, code, done := c.parse("client")
	if done {
		return code
	}
	pid := strings.TrimSpace(a.Text(command.PID))
	if _, err := strconv.ParseUint(pid, 10, 31); err != nil {
		return c.usageError(command.Named("client"), errors.New(command.PID.Missing))
	}
	ctx, cancel := context.WithTimeout(ctx, 2*statusTimeout)
	defer cancel()
	var out status.Client
	if _, err := c.client().call(ctx, http.MethodGet, status.PathClient+"?"+url.Values{"pid": {pid}, "node": {string(a.Node())}}.Encode(), nil, &out); err != nil {
		return c.fail(err)
	}
	if a.Bool(command.JSON) {
		return printJSON(c, out, exitOK)
	}
	way := "which no gateway knows"
	if out.Gateway != "" {
		way = "through the gateway at " + out.Gateway
	}
	fmt.Fprintf(c.Stdout, "backend %d on %s serves %s port %d, %s\n", out.PID, out.Node, out.Address, out.Port, way)
	return exitOK
}
