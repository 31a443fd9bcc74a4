// SPDX-License-Identifier: Apache-2.0

package subprocess

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// ControlFD is the child's end of the socket. Its other files follow.
const ControlFD = 3

// oomScore makes the kernel kill the child before Postgres when memory runs out.
const oomScore = "900"

// Open is the child's first step. It takes the first line of the socket.
func Open(first any) (*os.File, *bufio.Reader, error) {
	if err := protectProcess(); err != nil {
		return nil, nil, err
	}
	if err := unix.SetNonblock(ControlFD, true); err != nil { // waiting for it takes no thread
		return nil, nil, fmt.Errorf("hear from process 1, which alone starts this: %w", err)
	}
	control := os.NewFile(ControlFD, "control")
	r := bufio.NewReader(control)
	text, err := r.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(text, first)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("hear from process 1, which alone starts this: %w", errors.Join(err, control.Close()))
	}
	return control, r, nil
}

// protectProcess lets nobody look into this process, and makes it the first to be killed when memory runs out. The kernel lets us write that only
// while others may look in, who find no secret there yet.
func protectProcess() error {
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("open this process: %w", err)
	}
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte(oomScore), 0) // a kernel that refuses is no reason to do without
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return fmt.Errorf("hide this process: %w", err)
	}
	return nil
}
