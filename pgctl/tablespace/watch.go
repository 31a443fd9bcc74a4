// SPDX-License-Identifier: Apache-2.0

package tablespace

import (
	"context"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// Polling intervals for what inotify does not report: another node's claim.
const (
	inspectInterval   = time.Second
	claimPollInterval = 10 * time.Millisecond
)

// Watch calls inspect at once, then every second and whenever Postgres creates or drops a tablespace. It uses inotify,
// because a standby must stop before it writes into another node's files.
func (k *Manager) Watch(ctx context.Context, inspect func()) {
	var events *os.File
	fd, err := syscall.InotifyInit1(syscall.IN_NONBLOCK | syscall.IN_CLOEXEC)
	if err == nil {
		events = os.NewFile(uintptr(fd), "inotify")
		defer events.Close()
	}
	buf := make([]byte, 4096)
	for ctx.Err() == nil {
		if events != nil { // each time, because a clone or an initdb creates a new directory
			_, err = syscall.InotifyAddWatch(fd, filepath.Join(k.opt.DataDir, "pg_tblspc"), syscall.IN_CREATE|syscall.IN_DELETE|syscall.IN_MOVED_TO)
		}
		inspect()
		k.mu.Lock()
		wait := inspectInterval
		if k.claimPending {
			wait = claimPollInterval
		}
		k.mu.Unlock()
		if err == nil && events.SetReadDeadline(time.Now().Add(wait)) == nil {
			_, _ = events.Read(buf)
			continue
		}
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		}
	}
}
