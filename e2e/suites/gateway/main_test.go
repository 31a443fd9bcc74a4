// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package gateway tests the gateway with real clients, drivers and applications.
package gateway

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
