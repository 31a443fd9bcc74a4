// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package commands tests the command line, the SQL functions and the key-value store.
package commands

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
