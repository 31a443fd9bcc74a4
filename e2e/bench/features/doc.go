// SPDX-License-Identifier: Apache-2.0

// Package features times each feature beside the plain way to do its job, and writes the table in docs/reference/benchmarks.md.
//
// Start with rows_test.go, which lists the jobs. features_test.go plays them in turns on two Compose projects (project_test.go)
// that have the same data (input_test.go), while meter_test.go reads their CPU time, memory and disk space. results.go keeps
// the figures, and makes the table.
package features
