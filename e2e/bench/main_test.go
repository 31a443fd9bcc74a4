// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

// Package bench measures outages, throughput and memory, and holds the limits on time.
package bench

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
