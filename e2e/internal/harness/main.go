// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Main is the TestMain of every suite. Tests run at the top of the repository, so their paths are the same in all suites.
func Main(m *testing.M) {
	err := enterRepository()
	if err == nil {
		err = useComposeV2()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		<-signals
		interrupt()
	}()
	m.Run()
}

// ErrInterrupted is the cause of every context that a signal has ended.
var ErrInterrupted = errors.New("interrupted")

var interrupted, interrupt = context.WithCancel(context.Background())

// testContext ends with the test or at a signal. An interrupted test thus fails, and removes its containers and mounts.
func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithCancelCause(t.Context())
	context.AfterFunc(interrupted, func() { cancel(ErrInterrupted) })
	return ctx
}

func enterRepository() error {
	dir, err := os.Getwd()
	if err != nil {
		return err
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return os.Chdir(dir)
		}
	}
	return errors.New("find go.mod: run the tests inside the repository")
}

// useComposeV2 makes `docker compose` work in the tests and all that they start, also on a machine without it.
func useComposeV2() error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	res, err := docker.Run(ctx, nil, "images/compose")
	if err != nil {
		return err
	}
	return os.Setenv("DOCKER_CONFIG", strings.TrimSpace(res.Stdout))
}
