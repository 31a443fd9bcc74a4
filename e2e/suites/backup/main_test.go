// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package backup tests base backups, WAL archiving and restores.
package backup

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
