// SPDX-License-Identifier: Apache-2.0

// Package sorted forwards the names of release 0.1.0 to internal/indexcheck.
//
// Deprecated: It only keeps programs compiling that were written against that release.
package sorted

import (
	"context"

	"github.com/pgquorum/pgquorum/internal/indexcheck"
	"github.com/pgquorum/pgquorum/pgctl/versions"
)

func Check(ctx context.Context, p indexcheck.Params, found *versions.Findings) (indexcheck.Result, error) {
	return indexcheck.Check(ctx, p, found)
}

type Job = indexcheck.Job

type Params = indexcheck.Params

type Result = indexcheck.Result

type Verdict = indexcheck.Verdict
