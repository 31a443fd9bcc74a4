// SPDX-License-Identifier: Apache-2.0

// Package status defines the JSON documents of the API: the output of `pgquorum status --json`, and the result of a
// command. Start with Doc in status.go.
//
// Packages api and cli both import it, and it imports nothing of this module. Scripts rely on the documents: fields are
// only added, never renamed or given another meaning.
package status
