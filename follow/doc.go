// SPDX-License-Identifier: Apache-2.0

// Package follow runs a node of a standby cluster: it clones another server or its backups, keeps that copy up to date, and
// ends that at the promotion (PROTOCOL 23). The nodes do so independently, before they form a cluster. Start with Follower;
// its decisions are in decide.go.
package follow
