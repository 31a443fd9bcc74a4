// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package outage

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// outputFaults block the container's standard output, or its standard error.
func outputFaults(_ context.Context, on target) (all []fault, err error) {
	for name, path := range map[string]string{"stdout": "fd/1", "stderr": "fd/2"} {
		apply := func(ctx context.Context, later *undoList) error { return blockOutput(ctx, on, on.proc(path), later) }
		all = append(all, fault{"output", name, on, apply})
	}
	return all, nil
}

// blockOutput attaches a reader that never reads. Docker then stops reading too, once its buffer is full.
func blockOutput(ctx context.Context, on target, pipe string, later *undoList) error {
	if on.isPrimary() { // PostgreSQL then logs enough for each attempt of the client to fill the buffers on the way
		err := runSQL(ctx, on.Container, "postgres", "alter role shop set debug_print_parse = on",
			"alter role shop set debug_print_rewritten = on", "alter role shop set debug_print_plan = on")
		if err != nil {
			return err
		}
		later.add(func(ctx context.Context) error {
			return runSQL(ctx, on.Container, "postgres", "alter role shop reset all")
		})
	}
	unread, sink, err := os.Pipe()
	if err != nil {
		return err
	}
	later.add(func(context.Context) error { return errors.Join(unread.Close(), sink.Close()) })
	reader := exec.Command("docker", "attach", "--no-stdin", "--sig-proxy=false", on.ID)
	reader.Stdout, reader.Stderr = sink, sink
	err = reader.Start()
	if err != nil {
		return err
	}
	later.add(func(context.Context) error {
		err := reader.Process.Kill()
		_ = reader.Wait() // it reports the kill
		return err
	})
	return fill(ctx, pipe)
}

// fill writes blank lines to a pipe until it has taken not even a byte for some seconds.
func fill(ctx context.Context, path string) error {
	pipe, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer pipe.Close()
	takes := func(text string) bool {
		_ = pipe.SetWriteDeadline(time.Now().Add(2 * time.Second)) // a pipe supports it
		_, err = pipe.WriteString(text)
		return err == nil
	}
	batch := strings.Repeat(strings.Repeat(" ", 4095)+"\n", 128)
	return docker.Wait(ctx, "the output to block", func(context.Context) error {
		if takes(batch) || takes("\n") {
			return errors.New("it is still being read")
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		}
		return err
	})
}
