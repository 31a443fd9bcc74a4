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

// ControlFD is the child's end of the control socket. Further inherited files follow it.
const ControlFD = 3

// oomScore makes the kernel kill the child before Postgres when memory runs out.
const oomScore = "900"

// OpenControl opens the control socket in the child and decodes its first line into first.
func OpenControl(first any) (*os.File, *bufio.Reader, error) {
	if err := Protect(); err != nil {
		return nil, nil, err
	}
	if err := unix.SetNonblock(ControlFD, true); err != nil { // waiting for it takes no thread
		return nil, nil, fmt.Errorf("read the control socket (only PID 1 may start this command): %w", err)
	}
	control := os.NewFile(ControlFD, "control")
	r := bufio.NewReader(control)
	text, err := r.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(text, first)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read the control socket (only PID 1 may start this command): %w", errors.Join(err, control.Close()))
	}
	return control, r, nil
}

// Protect raises the OOM score and makes the process non-dumpable. oom_score_adj is writable only while it is
// dumpable, and it holds no secret yet.
func Protect() error {
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("make this process dumpable: %w", err)
	}
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte(oomScore), 0) // best effort
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return fmt.Errorf("make this process non-dumpable: %w", err)
	}
	return nil
}
