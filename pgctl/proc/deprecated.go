// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package proc

// Deprecated: Use [PeerClosed].
func HungUp(c any) bool { return PeerClosed(c) }

// Deprecated: Use [Getenv].
func Variable(env []string, name string) string { return Getenv(env, name) }
