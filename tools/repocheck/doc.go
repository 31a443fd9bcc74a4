// SPDX-License-Identifier: Apache-2.0

// Package repocheck holds the tests of the repository itself: import rules, links and citations in the docs, and the
// mutants in testdata. They run with the top of the repository as their working directory.
package repocheck
