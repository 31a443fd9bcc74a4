// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package upgrade tests updates of pgquorum and upgrades of PostgreSQL.
package upgrade

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
