// SPDX-License-Identifier: Apache-2.0

// Package secrets replaces the secrets of a running node or gateway (PROTOCOL 9.17).
//
// Start with keeper.go, which holds those in force. files.go reads their files again after root is given up, ring.go
// decides which keys are accepted during a rotation, and sealed.go brings a key that is in no file.
// stretched.go spares a restart the slow derivation.
package secrets
