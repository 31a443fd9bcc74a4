// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package config tests settings, access rules, secrets and bad input.
package config

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
