// SPDX-License-Identifier: Apache-2.0

package poll

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// TestUntil: a long wait costs few checks, and no wait ends much later than its condition holds.
func TestUntil(t *testing.T) {
	for _, c := range []struct {
		holdsAfter, latest time.Duration
		maxChecks          int
	}{
		{0, 0, 1},
		{10 * time.Millisecond, 10 * time.Millisecond, 11},
		{time.Second, time.Second + time.Second/16, 90},
		{time.Minute, time.Minute + maxInterval, 400},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, checks := time.Now(), 0
			err := Until(t.Context(), time.Millisecond, func() (bool, error) {
				checks++
				return time.Since(began) >= c.holdsAfter, nil
			})
			if took := time.Since(began); err != nil || took < c.holdsAfter || took > c.latest || checks > c.maxChecks {
				t.Errorf("a condition that holds after %s: %d checks in %s, %v", c.holdsAfter, checks, took, err)
			}
		})
	}
}

func TestUntilFails(t *testing.T) {
	failure := errors.New("failed")
	if err := Until(t.Context(), time.Hour, func() (bool, error) { return false, failure }); !errors.Is(err, failure) {
		t.Errorf("after a failed check: %v", err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	if err := Until(ctx, time.Hour, func() (bool, error) { cancel(failure); return false, nil }); !errors.Is(err, failure) {
		t.Errorf("after the end of the context: %v", err)
	}
}

// TestHint: a check that is unlikely to succeed is made at first, and then only now and then.
func TestHint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h Hint
		if !h.Due(false) || h.Due(false) || !h.Due(true) {
			t.Error("wrong at the beginning")
		}
		if time.Sleep(hintlessInterval); !h.Due(false) {
			t.Error("a wrong sign keeps the check from being made")
		}
	})
}
