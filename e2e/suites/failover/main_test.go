// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package failover tests faults of nodes and networks under writers.
package failover

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
