// SPDX-License-Identifier: Apache-2.0

package main

import "runtime"

// A command that is passed through, such as a gateway's, replaces PID 1 by exec. If any thread but the first does that,
// the kernel shows the first one as a zombie for a moment. runc then takes the container for stopped, and refuses a
// `docker exec` that comes right after the start. So the main goroutine stays on the first thread until that exec.

// Only a lock during initialization is sure to get the first thread.
func init() { runtime.LockOSThread() }

// releaseMainThread gives the first thread back to the scheduler, unless the arguments ask for such a command.
func releaseMainThread(args, env []string) {
	isEntrypoint := len(args) > 0 && (args[0] == "run" || args[0] == "entrypoint")
	if isEntrypoint {
		mode, _ := dispatch(args[1:], env)
		if mode == modePassthrough || mode == modeInPlace {
			return
		}
	}
	runtime.UnlockOSThread()
}
