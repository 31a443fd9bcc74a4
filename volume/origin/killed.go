// SPDX-License-Identifier: Apache-2.0

package origin

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Docker kills a server whose shutdown outlasts the grace period. A node that is to take over its data must then run
// crash recovery, but never while the server still lives, and both cases leave "stopping" in postmaster.pid. A living
// postmaster opens that file regularly, which inotify shows across containers. So a long silence means that it is dead.
// This assumes that it is neither frozen nor on another host (PROTOCOL 9.3.g).

// SilenceLimit is longer than a living postmaster leaves postmaster.pid unopened. It checks the file if a minute has
// passed, and sleeps for at most a minute.
const SilenceLimit = 130 * time.Second

const pidFile = "postmaster.pid"

// Stopping reports whether the last server on a data directory has begun a shutdown, and not completed it.
func Stopping(dir string) bool {
	text, _ := os.ReadFile(filepath.Join(dir, pidFile))
	lines := strings.Split(string(text), "\n")
	return len(lines) > 7 && strings.TrimSpace(lines[7]) == "stopping"
}

// HasPostmaster reports whether a data directory has the PID file of a postmaster. A single-user server's PID is negative.
func HasPostmaster(dir string) bool {
	text, err := os.ReadFile(filepath.Join(dir, pidFile))
	return !os.IsNotExist(err) && !strings.HasPrefix(string(text), "-")
}

// KillWatch finds out whether a stopping server in another container is dead. Its processes cannot be seen, but the
// kernel reports what they open. The zero value is ready.
type KillWatch struct {
	watching bool
	fd       int           // of inotify, while watching
	since    time.Duration // nothing has touched the PID file since then
}

// Killed is called repeatedly. It reports whether the server began to stop, and has been silent for SilenceLimit.
func (w *KillWatch) Killed(dir string, now time.Duration) bool {
	if w.watching && !w.touched() {
		return now-w.since >= SilenceLimit
	}
	w.Close()
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		return false
	}
	*w = KillWatch{watching: true, fd: fd, since: now}
	_, err = unix.InotifyAddWatch(fd, filepath.Join(dir, pidFile), unix.IN_OPEN|unix.IN_ATTRIB|unix.IN_DELETE_SELF|unix.IN_MOVE_SELF)
	if err != nil || !Stopping(dir) || !w.touched() { // our own read proves that this file system reports events
		w.Close()
	}
	return false
}

// Watching reports whether the server is stopping, and Killed can come to a verdict.
func (w *KillWatch) Watching() bool { return w.watching }

// touched consumes one event. That of a watched file has no name.
func (w *KillWatch) touched() bool {
	var event [unix.SizeofInotifyEvent]byte
	n, _ := unix.Read(w.fd, event[:])
	return n > 0
}

// Close ends the watch.
func (w *KillWatch) Close() {
	if w.watching {
		_ = unix.Close(w.fd)
	}
	w.watching = false
}
