// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"context"
	"errors"
	"testing"
)

// TestTurns: concurrent objects appear in order, and none after one that has failed.
func TestTurns(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b Bucket) {
		for _, size := range []int{100, 2*testPart + 1} {
			ctx, cancel := context.WithCancel(t.Context())
			first := (*Turn)(nil).Next()
			second := first.Next()
			results := make(chan error)
			for key, turn := range map[string]*Turn{"second": second, "fourth": second.Next().Next()} {
				go func() { results <- b.Put(ctx, key, bytes.NewReader(content(size)), Options{Turn: turn}) }()
			}
			for range 5 { // each takes as long as they would
				put(t, b, "first", string(content(size)), Options{})
			}
			if got := listKeys(t, b, ""); got != "first" {
				t.Errorf("%d bytes, before their turn: %s", size, got)
			}
			first.Done()
			if err := <-results; err != nil {
				t.Error(err)
			}
			cancel()
			if err := <-results; !errors.Is(err, context.Canceled) {
				t.Errorf("%d bytes, cancelled: %v", size, err)
			}
			if got := listKeys(t, b, ""); got != "first second" {
				t.Errorf("%d bytes, at the end: %s", size, got)
			}
			if err := b.Delete(t.Context(), "second"); err != nil {
				t.Fatal(err)
			}
		}
	})
}
