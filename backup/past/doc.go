// SPDX-License-Identifier: Apache-2.0

// Package past turns the backups into data of an earlier time, away from the cluster's own (PROTOCOL 25). It only reads
// the bucket.
//
// Start with job.go, which finds the target and recovers a directory. dump.go, copy.go and beside.go use that for
// pgquorum dump, copy and restore.
package past
