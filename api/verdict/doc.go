// SPDX-License-Identifier: Apache-2.0

// Package verdict words a status document for people. `pgquorum status` and the status page both begin with its result.
// Alerts, notifications and exit codes never depend on it.
//
// Read verdict.go first.
package verdict
