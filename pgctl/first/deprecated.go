// SPDX-License-Identifier: Apache-2.0

// Package first forwards the names of release 0.1.0 to internal/initdb.
//
// Deprecated: It only keeps programs compiling that were written against that release.
package first

import (
	"context"

	"github.com/pgquorum/pgquorum/internal/initdb"
)

func Clear(dataDir string) error { return initdb.Clear(dataDir) }

func Entrypoint(name string, env []string) (string, bool) { return initdb.FindEntrypoint(name, env) }

type Failed = initdb.ExitError

func Named(passwd string, write func(string, []byte) error) []string {
	return initdb.NSSWrapperEnv(passwd, write)
}

type Options = initdb.Options

func Public(env []string) []string { return initdb.WithoutPasswords(env) }

func Run(ctx context.Context, o initdb.Options) error { return initdb.Run(ctx, o) }

func Unfinished(dataDir string) error { return initdb.CheckFinished(dataDir) }
