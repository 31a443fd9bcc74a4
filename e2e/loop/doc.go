// SPDX-License-Identifier: Apache-2.0

// Package loop provides small ext4 disks on loop devices. A disk can be frozen: every write then blocks in the kernel
// and its process cannot be killed, as with hung storage.
//
// Mount creates a disk, Freeze and Thaw inject and end the fault, and Unmount removes it. It needs root: see Available.
package loop
