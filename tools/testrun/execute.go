// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	logDir = ".cache/logs"
	// cleanupTime lets an interrupted test remove its containers.
	cleanupTime = time.Minute
)

// execute runs one job.
func execute(ctx context.Context, o options, j job) result {
	if _, err := os.Stat(j.creates); err == nil {
		return result{Job: j.name}
	}
	logName := filepath.Join(logDir, strings.ReplaceAll(j.name, ":", "-")) // a workflow's artifact may have no colon
	log, err := createFile(logName + ".log")
	if err != nil {
		return failure(j.name, err.Error())
	}
	defer log.Close()
	output := newTally(log)
	if j.stream {
		output.text = io.MultiWriter(log, os.Stdout)
	}
	if j.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, j.timeout)
		defer cancel()
	}
	cmd := command(ctx, o, j)
	cmd.Stdout, cmd.Stderr = output, output
	began := time.Now()
	r := output.finish(j, cmd.Run())
	r.Seed, r.Began, r.Ended, r.exitCode, r.log = o.seed, began, time.Now(), cmd.ProcessState.ExitCode(), log.Name()
	r.Tests = j.tests
	if j.review != nil {
		j.review(&r)
	}
	if r.Failed > 0 && ctx.Err() == nil { // the next run must not overwrite the evidence of a rare failure
		kept := logName + began.Format(".failed-20060102-150405.log")
		if os.Rename(r.log, kept) == nil {
			r.log = kept
		}
	}
	return r
}

func command(ctx context.Context, o options, j job) *exec.Cmd {
	cmd := exec.CommandContext(ctx, j.command[0], j.command[1:]...)
	cmd.Dir, cmd.WaitDelay = j.dir, cleanupTime
	seed := fmt.Sprint(o.seed)
	images := []string{"PGQUORUM_IMAGE=" + o.image, "PGQUORUM_GATEWAY_IMAGE=" + o.gatewayImage}
	cmd.Env = slices.Concat(cmd.Environ(), images, []string{"PGQ_SEED=" + seed, "PGQ_CONTRACT_SEED=" + seed, "RAPID_SEED=" + seed}, j.env)
	// An interrupt must reach the test behind the go command. Builds stay in the terminal's group, where sudo can ask for a password.
	if stageOf(j.name) != buildStage {
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	}
	return cmd
}

func createFile(name string) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return nil, err
	}
	return os.Create(name)
}
