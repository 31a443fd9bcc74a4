// SPDX-License-Identifier: Apache-2.0

// Package bucket stores objects in an S3 bucket or in a directory.
//
// Start with the Bucket interface in bucket.go. address.go parses addresses; dir*.go and s3*.go are the two
// implementations. Writes are atomic, and every key is relative to the prefix in the address.
package bucket
