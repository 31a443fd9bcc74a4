// SPDX-License-Identifier: Apache-2.0

// Package kit saves an image's Postgres binaries on the volume, so that a newer image can still run a data directory of
// that major version (PROTOCOL 20.1). Start with Save, which writes a kit, and Find, which locates one. A node without
// data fetches another node's kit: see Receive.
package kit
