// SPDX-License-Identifier: Apache-2.0

// Package clientauth has what a gateway asks a node about a client, and the answers (PROTOCOL 16.23). Start with
// clientauth.go. Package pgformat/conf decides, so that the rules of pg_hba.conf and their secrets stay on the node.
package clientauth
