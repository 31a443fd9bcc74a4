// SPDX-License-Identifier: Apache-2.0

// Package endings has a test for each way in which a test can end.
package endings

import (
	"os"
	"syscall"
	"testing"
)

func TestMain(m *testing.M) {
	m.Run()
	if os.Getenv("FAIL_AFTERWARDS") != "" {
		os.Exit(3)
	}
}

func TestPass(t *testing.T) {
	t.Run("a", func(t *testing.T) { t.Log("quoted:\n--- FAIL: TestOther (0.00s)") })
	t.Run("b", func(t *testing.T) { t.Skip("does not apply") })
}

func TestMissing(t *testing.T) { t.Skip("NOT RUN: no disk") }
func TestFail(t *testing.T)    { t.Error("wrong answer") }
func TestPanic(t *testing.T)   { panic("out of range") }
func TestHang(t *testing.T)    { select {} }
func TestExit(t *testing.T)    { syscall.Exit(0) }
func TestKilled(t *testing.T)  { syscall.Kill(os.Getpid(), syscall.SIGKILL) }
