// SPDX-License-Identifier: Apache-2.0

// Package fsinfo asks the file system whether a path exists, and how much space is free.
package fsinfo
