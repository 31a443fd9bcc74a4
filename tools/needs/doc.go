// SPDX-License-Identifier: Apache-2.0

// Package needs lets a test say when and where it can run:
//
//	func TestPowerCuts(t *testing.T) {
//		needs.Declare(t, needs.Long, needs.Root)
//
// The runner, tools/testrun, reads the declaration from the source, so it must be the first statement of a top-level test.
package needs
