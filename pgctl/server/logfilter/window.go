// SPDX-License-Identifier: Apache-2.0

package logfilter

import (
	"sync"
	"time"
)

// grace is how long after an action its errors may still reach the log.
const grace = time.Second

// Window is the time in which an action of ours explains an error. A nil one is never open.
type Window struct {
	mu     sync.Mutex
	open   int
	closed time.Time
}

// Open begins an action, and returns the function that ends it. Actions may overlap.
func (w *Window) Open() (end func()) {
	if w == nil {
		return func() {}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.open++
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.open, w.closed = w.open-1, time.Now()
	}
}

// explains reports whether the window has been open since shortly before an error.
func (w *Window) explains(logged time.Time) bool {
	if w == nil {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.open > 0 || logged.Sub(w.closed) < grace
}
