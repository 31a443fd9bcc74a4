// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package image tests how the image is built and published, and its behaviour as a single server.
package image

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
