// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package manual follows the tutorial, the guides, the compose files and the examples.
package manual

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
