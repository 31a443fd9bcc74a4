// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package stack

import (
	"context"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Deprecated: Use [QueryStatus].
func Ask(ctx context.Context, node string, c docker.Container) (Status, error) {
	return QueryStatus(ctx, node, c)
}

// Deprecated: Use [Stack.WithSecrets].
func (s *Stack) Elsewhere(ctx context.Context, secrets string) (*Stack, error) {
	return s.WithSecrets(ctx, secrets)
}

// Deprecated: Use [Stack.WithImage].
func (s *Stack) On(image string) *Stack { return s.WithImage(image) }

// Deprecated: Use [Status.CheckRedundant].
func (s Status) Whole(nodes int) error { return s.CheckRedundant(nodes) }
