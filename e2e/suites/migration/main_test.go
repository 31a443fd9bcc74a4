// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package migration tests the ways in and out: adoption, standby clusters and rollback.
package migration

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
