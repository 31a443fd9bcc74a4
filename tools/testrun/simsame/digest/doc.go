// SPDX-License-Identifier: Apache-2.0

// Package digest hashes what the code under simulation returns. Nothing imports it here: simsame copies digest.go into
// the source that it compares, and adds the calls.
package digest
