// SPDX-License-Identifier: Apache-2.0

// Package seed provides the first seed of randomized tests.
//
// The suite derives it from the content of a clean checkout, so a commit always gets the same seeds, and each commit
// different ones. A test run by hand is seeded from the clock.
package seed
