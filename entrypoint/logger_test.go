// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/subprocess"
)

// TestLoggerCountsRepeats: in both formats, a flood of one line ends with its count.
func TestLoggerCountsRepeats(t *testing.T) {
	for format, want := range map[string]string{"text": "repeated=95", "json": `"repeated":95`} {
		var out strings.Builder
		log, flush := newLogger(config.Config{LogLevel: "info", LogFormat: format}, &out)
		for range 100 {
			log.Warn("task failed")
		}
		flush()
		if got := out.String(); strings.Count(got, "\n") != 6 || !strings.Contains(got, want) {
			t.Errorf("%s:\n%s", format, got)
		}
	}
}

// Postgres and our own subprocesses write through the queue, and never to the container's outputs themselves.
func TestChildrenDoNotWaitForTheLog(t *testing.T) {
	unread, log, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer unread.Close()
	defer log.Close()
	m := &member{in: invocation{stdout: log, stderr: log}, log: slog.New(slog.DiscardHandler)}
	m.logQueue = queueOutput(&m.in).Queue
	if err := m.startReaper(); err != nil {
		t.Fatal(err)
	}
	defer m.children.Close()
	own, err := subprocess.Spec(nil, nil, log)
	if err != nil {
		t.Fatal(err)
	}
	postgres := m.options().Postgres
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for name, spec := range map[string]proc.Spec{"subprocess": own, "postgres": {Stdout: postgres.Stdout, Stderr: postgres.Stderr}} {
		const lines = 200_000
		before := m.logQueue.Dropped().Total
		spec.Path, spec.Name, spec.Env, spec.Args = "/bin/sh", "", os.Environ(), []string{"-c", "seq $0; seq $0 >&2", itoa(lines)}
		err := m.children.Run(ctx, spec)
		if dropped := m.logQueue.Dropped().Total - before; err != nil || dropped <= lines {
			t.Errorf("%s: %d lines were dropped: %v", name, dropped, err)
		}
	}
}
