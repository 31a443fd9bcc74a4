// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package soak repeats faults under consistency checks for as long as it is asked to.
package soak

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
