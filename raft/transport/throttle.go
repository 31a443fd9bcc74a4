// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"maps"
	"strings"
	"sync"
	"time"
)

// warnThrottled logs a recurring failure: the first time, and then once a minute for each key.
func (t *Transport) warnThrottled(key, message string, args ...any) {
	if t.logThrottle.allow(key) {
		t.opts.Logger.Warn(message, args...) //nolint:sloglint // callers give constants
	}
}

const maxThrottleKeys = 256

type throttle struct {
	mu   sync.Mutex
	last map[string]time.Time
}

// forget resets all keys with this prefix, so that their next failure is logged.
func (n *throttle) forget(prefix string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.last, func(key string, _ time.Time) bool { return strings.HasPrefix(key, prefix) })
}

func (n *throttle) allow(key string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now()
	if last, ok := n.last[key]; ok && now.Sub(last) < logInterval {
		return false
	}
	if len(n.last) >= maxThrottleKeys {
		clear(n.last)
	}
	n.last[key] = now
	return true
}
