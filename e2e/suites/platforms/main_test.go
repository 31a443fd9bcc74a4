// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package platforms tests clusters on several machines, on Swarm and on Podman.
package platforms

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
