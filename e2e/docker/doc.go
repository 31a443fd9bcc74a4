// SPDX-License-Identifier: Apache-2.0

// Package docker drives the Docker client for tests and Makefile targets. Start with docker.go; network.go has the
// network faults.
//
// Every fault verifies its effect before it returns, because a fault that silently did nothing lets a test pass for the
// wrong reason. All waiting goes through Wait, which polls until the context's deadline and reports the last error.
package docker
