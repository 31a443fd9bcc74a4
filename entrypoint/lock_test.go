// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"os"
	"testing"
)

func TestVolumeLock(t *testing.T) {
	dir := t.TempDir()
	var first, second volumeLock
	if err := first.acquire(context.Background(), dir, 0, func() { t.Error("waits") }); err != nil {
		t.Fatal(err)
	}
	waited := false
	if err := second.acquire(context.Background(), dir, 0, func() { waited = true }); !errors.Is(err, errLocked) || !waited {
		t.Errorf("got %v, waited %v", err, waited)
	}
	ctx, cancel := context.WithCancel(context.Background())
	if err := second.acquire(ctx, dir, lockWait, cancel); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	if err := second.acquire(context.Background(), dir, lockWait, first.Close); err != nil {
		t.Error(err)
	}
	second.Close()
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("left something in the directory: %v %v", entries, err)
	}
}
