// SPDX-License-Identifier: Apache-2.0

// Package loglevel holds the level of this process's log, which pgquorum log-level changes. It is all in level.go.
package loglevel
