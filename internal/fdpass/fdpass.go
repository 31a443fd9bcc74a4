// SPDX-License-Identifier: Apache-2.0

package fdpass

import "golang.org/x/sys/unix"

// Received returns the descriptors in the control data of a message. The caller has to close them. The kernel drops
// those that exceed the buffer, or the process's limit of open files.
func Received(control []byte) (fds []int) {
	messages, _ := unix.ParseSocketControlMessage(control) // the kernel wrote it
	for _, m := range messages {
		rights, _ := unix.ParseUnixRights(&m) // a message of another kind has none
		fds = append(fds, rights...)
	}
	return fds
}
