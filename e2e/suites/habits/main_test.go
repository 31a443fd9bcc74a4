// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package habits lets the plain server judge a node in place. Two Compose projects, the twins, begin with the same files,
// and one is swapped. A seed orders a user's habits, and each is played on both. After every step the application and the
// commands must see the same, except for the additions in additions_test.go.
package habits

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
