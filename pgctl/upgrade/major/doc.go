// SPDX-License-Identifier: Apache-2.0

// Package major upgrades a data directory to another major version with pg_upgrade --link (PROTOCOL 20). The new
// directory lies beside the old one and shares its relation files. Start with Upgrade in major.go. transfer.go gives a
// standby the same directory in seconds.
package major
