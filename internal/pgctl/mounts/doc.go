// SPDX-License-Identifier: Apache-2.0

// Package mounts finds what is mounted inside a directory. Start with Below.
package mounts
