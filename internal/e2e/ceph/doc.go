// SPDX-License-Identifier: Apache-2.0

// Package ceph runs Ceph's S3 gateway in a container, for the tests of `make ceph`. images/ceph builds the image.
package ceph
