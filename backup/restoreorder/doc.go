// SPDX-License-Identifier: Apache-2.0

// Package restoreorder is how `init --restore` makes a project's nodes restore a backup once (PROTOCOL 19.27). All of it is in
// order.go.
//
// A variable would act again whenever the volumes are empty, and a note on a volume would vanish with it. So the order is a
// file on the host, which the node deletes when it has restored the data.
package restoreorder
