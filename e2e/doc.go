// SPDX-License-Identifier: Apache-2.0

// Package e2e tests the shipped image and compose files with real containers and real faults.
//
// Start with harness_cluster_test.go, which runs the three-node stack of compose/ under a writer, and cluster_test.go,
// which takes it through the faults of harness_faults_test.go.
//
//   - harness_*_test.go: shared helpers, by job. harness_docs_test.go runs the commands of the pages in docs/.
//   - scenario_*_test.go: plays the files in scenarios/ on containers, as the simulation does on virtual time.
//   - *_bench_test.go: benchmarks and chaos runs, which also need the build tag bench.
//   - Every other file tests the subject that it is named for.
//
// Of the sub-packages, docker drives the Docker client, stack runs the compose file, ledger checks that no acknowledged
// write is lost, and watch checks the other consistency guarantees. cmd/stack implements `make up`.
//
// The tests have the build tag e2e. They need the images pgquorum:18 (make image) and pgquorum-gateway (make
// gateway-image), or others named by PGQUORUM_IMAGE and PGQUORUM_GATEWAY_IMAGE.
package e2e
