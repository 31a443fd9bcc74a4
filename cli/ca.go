// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster/command"
)

// CA prints the CA certificate that signs every node's Postgres certificate. Clients use it as sslrootcert.
func CA(ctx context.Context, c Call) int {
	a, code, done := c.parse("ca")
	if done {
		return code
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	var out status.Outcome
	code, err := c.client().do(ctx, http.MethodGet, status.PathCA, nil, &out)
	switch {
	case err != nil:
		return c.fail(err)
	case code != http.StatusOK:
		return c.fail(errors.New(out.Message))
	case a.Bool(command.JSON):
		return printJSON(c, map[string]string{"certificate": out.Message}, exitOK)
	}
	fmt.Fprint(c.Stdout, out.Message)
	return exitOK
}
