// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package storage tests full and hung disks, tablespaces and mounts.
package storage

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
