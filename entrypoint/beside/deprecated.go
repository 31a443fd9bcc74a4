// SPDX-License-Identifier: Apache-2.0

// Package beside forwards the names of release 0.1.0 to entrypoint/internal/subprocess.
//
// Deprecated: It only keeps programs compiling that were written against that release.
package beside

import (
	"bufio"
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/pgquorum/pgquorum/entrypoint/internal/subprocess"
	"github.com/pgquorum/pgquorum/pgctl/proc"
)

const ControlFD = subprocess.ControlFD

var ErrOver = subprocess.ErrNotNeeded

func GiveBack() { subprocess.ReleaseMemory() }

func Keep(ctx context.Context, log *slog.Logger, what string, start func() (*proc.Child, error), ends time.Duration) {
	subprocess.Supervise(ctx, log, what, start, ends)
}

func Open(first any) (*os.File, *bufio.Reader, error) { return subprocess.OpenControl(first) }

func Pair(first any) (*os.File, *os.File, error) { return subprocess.ControlPair(first) }

func Spec(args []string, env []string, theirs *os.File, more ...*os.File) (proc.Spec, error) {
	return subprocess.Spec(args, env, theirs, more...)
}
