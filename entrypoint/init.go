// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/scaffold"
)

// initCommand writes the files of a new cluster.
func initCommand(_ context.Context, in invocation) int {
	err := scaffold.Run(in.args, "pgquorum:"+cmp.Or(config.Lookup(in.env, "PG_MAJOR"), "18"), in.stdout)
	if err == nil {
		return exitOK
	}
	fmt.Fprintln(in.stderr, "pgquorum init:", err)
	if errors.Is(err, scaffold.ErrUsage) {
		return exitUsage
	}
	return exitFailure
}
