// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package procfs

import (
	"context"
	"time"
)

// Deprecated: Use [TitleComplete].
func Complete(title string) bool { return TitleComplete(title) }

// Deprecated: Use [Terminator].
type Ending = Terminator

// Deprecated: Use [Terminator.WaitExited].
func (e *Terminator) Gone(ctx context.Context) error { return e.WaitExited(ctx) }

// Deprecated: Use [Terminator.Prefetch].
func (e *Terminator) Look() error { return e.Prefetch() }

// Deprecated: Use [Terminator.WaitSignalled].
func (e *Terminator) Signalled(ctx context.Context) error { return e.WaitSignalled(ctx) }

// Deprecated: Use [HangDetector].
type Hang = HangDetector

// Deprecated: Use [HangDetector.Poll].
func (h *HangDetector) Look(progress uint64, pids ...int) time.Duration {
	return h.Poll(progress, pids...)
}

// Deprecated: Use [NewTerminator].
func NewEnding(postmaster int, wanted func(title string) bool) *Terminator {
	return NewTerminator(postmaster, wanted)
}

// Deprecated: Use [SanitizeClusterName].
func PlainName(name string) string { return SanitizeClusterName(name) }

// Deprecated: Use [Reader.TitleSettled].
func (r *Reader) Certain(p *Process) bool { return r.TitleSettled(p) }

// Deprecated: Use [Reader.Alive].
func (r *Reader) Same(p Process) bool { return r.Alive(p) }
