// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// Package sql offers the status and the commands as SQL functions. These are its entry points, so that SQL gives the
// same answers as HTTP. pg_monitor gets the results of Public and Ready, so those leave out whatever may quote data.

// Public returns the status document for unauthenticated clients.
func Public(v *view.View) status.Doc { return redact(Status(v)) }

// Ready reports whether the node is in service, like `pgquorum health --ready`.
func Ready(v *view.View) status.Outcome {
	o := healthOutcome(v, inService(v))
	status.RemoveQuotes(&o.Message)
	return o
}

// Execute submits a request to the node, and waits for the result.
func Execute(ctx context.Context, o Options, r cluster.Request) status.Outcome {
	_, out := executeRequest(ctx, o, r)
	return out
}
