// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"syscall"
)

// TempName returns the temporary name that WriteFile and Reserve use for path. A crash may leave it behind.
func TempName(path string) string { return path + tempSuffix }

const (
	reserveStep       = 8 << 20 // after each step it checks whether it was cancelled
	fallocateAttempts = 100     // fallocate on tmpfs gives up at any signal, and the Go runtime sends some
)

// Reserve atomically and durably creates a file that occupies size bytes of disk space, so that deleting it frees them.
func Reserve(ctx context.Context, path string, size int64) error {
	if err := reserve(ctx, path, size, allocate); err != nil {
		return fmt.Errorf("reserve %d bytes as %s: %w", size, path, err)
	}
	return nil
}

func reserve(ctx context.Context, path string, size int64, allocate func(f *os.File, at, n int64) error) error {
	temp := TempName(path)
	if err := os.Remove(temp); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	for at := int64(0); at < size && err == nil; at += reserveStep {
		n := min(reserveStep, size-at)
		if err = ctx.Err(); err != nil {
			break
		}
		if err = allocate(f, at, n); errors.Is(err, syscall.EOPNOTSUPP) || errors.Is(err, syscall.ENOSYS) {
			err = fillRandom(f, at, n)
		}
	}
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = Rename(temp, path)
	}
	if err != nil {
		return errors.Join(err, Remove(temp))
	}
	return nil
}

func allocate(f *os.File, at, n int64) (err error) {
	for range fallocateAttempts {
		if err = syscall.Fallocate(int(f.Fd()), 0, at, n); !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
	return err
}

// fillRandom writes random data, because a file system may compress zeros to nothing. It syncs after each step, so that others do not wait
// long for the device.
func fillRandom(f *os.File, at, n int64) error {
	b := make([]byte, 1<<20)
	for end := at + n; at < end; at += int64(len(b)) {
		b = b[:min(int64(len(b)), end-at)]
		if _, err := rand.Read(b); err != nil {
			return err
		}
		if _, err := f.WriteAt(b, at); err != nil {
			return err
		}
	}
	return syscall.Fdatasync(int(f.Fd()))
}
