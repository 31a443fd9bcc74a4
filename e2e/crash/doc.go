// SPDX-License-Identifier: Apache-2.0

// Package crash provides volumes that can lose power. A killed container leaves its writes in the page cache, so it
// never reveals a missing fsync. Here the file system shuts down between two writes, and unsynced data is lost.
//
// A Volume is an ext4 file system in a file. PowerCut shuts several down at once, and Mount brings one back. It needs
// root and loop devices: see loop.Available.
package crash
