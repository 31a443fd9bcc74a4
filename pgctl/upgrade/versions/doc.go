// SPDX-License-Identifier: Apache-2.0

// Package versions compares the collation and extension versions recorded in a running server's catalogs with those of
// this node's image (PROTOCOL 5.4.e). Start with Compare. The same pass finds indexes that are not replicated
// (unreplicated.go, 8.6) and overrides of synchronous_commit (synccommit.go, 3.7.b).
package versions
