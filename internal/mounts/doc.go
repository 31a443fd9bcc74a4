// SPDX-License-Identifier: Apache-2.0

// Package mounts reads the mount table. Parse parses it, and Below lists the mount points inside a directory. BirthTime tells
// a directory from its copies.
package mounts
