// SPDX-License-Identifier: Apache-2.0

package netns

import (
	"fmt"
	"io"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// Open opens a socket in the namespace with this path. A socket belongs to the namespace of the thread that created it.
func Open[T io.Closer](namespace string, open func() (T, error)) (none T, err error) {
	there, err := os.Open(namespace)
	if err != nil {
		return none, fmt.Errorf("find the client's network: %w", err)
	}
	defer there.Close()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	here, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return none, fmt.Errorf("find the own network: %w", err)
	}
	defer here.Close()
	if err := unix.Setns(int(there.Fd()), unix.CLONE_NEWNET); err != nil {
		return none, fmt.Errorf("enter the client's network: %w", err)
	}
	defer func() {
		if err := unix.Setns(int(here.Fd()), unix.CLONE_NEWNET); err != nil {
			panic(fmt.Sprintf("leave the client's network: %v", err)) // other code would run in it
		}
	}()
	return open()
}
