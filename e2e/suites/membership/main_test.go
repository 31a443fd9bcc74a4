// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package membership tests how a cluster forms, grows, and recovers from lost nodes.
package membership

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
