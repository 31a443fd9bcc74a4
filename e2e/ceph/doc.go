// SPDX-License-Identifier: Apache-2.0

// Package ceph runs Ceph's S3 gateway in a container, for e2e/suites/backup. images/ceph builds the image.
package ceph
