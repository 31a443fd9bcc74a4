// SPDX-License-Identifier: Apache-2.0

// Package bucket stores objects in an S3 bucket or in a directory. Writes are atomic, and every key is relative to the
// prefix in the address.
//
// Start with the Bucket interface in bucket.go. address.go parses addresses, and dir.go implements a directory. s3.go
// implements S3 with minio-go: s3client.go configures that and retries, and s3transport.go corrects what it cannot be
// configured to do.
package bucket
