// SPDX-License-Identifier: Apache-2.0

// Package e2e tests the shipped image and compose files with real containers and real faults.
//
//   - suites/ has the tests, in a package for each subject. Start with suites/failover/faults_test.go.
//   - bench/ has the benchmarks, which also need the build tag bench.
//   - internal/harness has what they share.
//
// Of the other packages, docker drives the Docker client, stack runs the compose file, ledger checks that no acknowledged
// write is lost, and watch checks the other consistency guarantees. cmd/stack implements `make up`.
//
// The tests have the build tag e2e. They need the images pgquorum:18 (make image) and pgquorum-gateway (make
// gateway-image), or others named by PGQUORUM_IMAGE and PGQUORUM_GATEWAY_IMAGE.
package e2e
