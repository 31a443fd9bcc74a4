// SPDX-License-Identifier: Apache-2.0

// Package composefile reads as much of a Compose project as `pgquorum init --from` needs. Start with project.go.
//
// Variables and env files are parsed by Compose's own library. Its loader is not used: it needs the variables of the
// user's shell, which a container lacks, and it replaces references by their values.
package composefile
