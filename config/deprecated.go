// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package config

import (
	"time"
)

// Deprecated: Use [Config.LongStopDuration].
func (c Config) LongStop() time.Duration { return c.LongStopDuration() }

// Deprecated: Use [ResolveFileVariables].
func FromFiles(environ []string, readFile func(string) ([]byte, error)) ([]string, error) {
	return ResolveFileVariables(environ, readFile)
}

// Deprecated: Use [OptionalTimeout].
type Patience = OptionalTimeout

// Deprecated: Use [RedactedEnv].
func Public(environ []string) []string { return RedactedEnv(environ) }
