// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package outage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// processFaults stop each lasting process of the container.
func processFaults(_ context.Context, on target) (all []fault, err error) {
	processes, err := on.Processes()
	if err != nil {
		return nil, err
	}
	slices.SortFunc(processes, func(a, b docker.Process) int { return cmp.Compare(a.Inner, b.Inner) })
	count := map[string]int{}
	for _, p := range processes {
		title, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", p.Pid))
		if err != nil || len(title) == 0 || passing.Match(title) {
			continue
		}
		name := processName(string(title))
		count[name]++
		if count[name] > 1 {
			name += fmt.Sprint("-", count[name])
		}
		apply := func(ctx context.Context, later *undoList) error { return stopProcess(ctx, p.Pid, later) }
		all = append(all, fault{"process", name, on, apply})
	}
	return all, nil
}

var (
	// passing matches the processes that end within moments: a health check, and the backend of the test's client.
	passing   = regexp.MustCompile(`health|runc|shop shop|authentication|autovacuum worker`)
	plainWord = regexp.MustCompile(`^[a-z_]+$`)
)

// processName keeps the first words of a process's title, without those that differ from run to run.
func processName(title string) string {
	words := strings.Fields(strings.ReplaceAll(title, "\x00", " "))
	words[0] = filepath.Base(words[0])
	words = slices.DeleteFunc(words, func(word string) bool { return !plainWord.MatchString(word) })
	return strings.Join(words[:min(len(words), 2)], "-")
}

// errGone means that what a fault was made for has ended by itself.
var errGone = errors.New("it no longer exists")

func stopProcess(ctx context.Context, pid int, later *undoList) error {
	process, err := os.FindProcess(pid) // the handle never leads to another process that gets this number
	if err != nil {
		return err
	}
	err = process.Signal(syscall.SIGSTOP)
	if errors.Is(err, os.ErrProcessDone) {
		return errGone
	}
	if err != nil {
		return err
	}
	later.add(func(context.Context) error {
		_ = process.Signal(syscall.SIGCONT) // the node may have killed it
		return process.Release()
	})
	var errRead error
	err = docker.Wait(ctx, "the process to stop", func(context.Context) error {
		var state []byte
		state, errRead = os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		return harness.ErrorIf(errRead == nil && !strings.Contains(string(state), "T (stopped)"), "it still runs")
	})
	if errRead != nil { // it was already exiting
		return errGone
	}
	return err
}

// containerFaults stop all processes at once.
func containerFaults(_ context.Context, on target) (all []fault, err error) {
	for _, way := range []struct{ begin, end, state string }{{"pause", "unpause", "paused"}, {"stop", "start", "exited"}} {
		apply := func(ctx context.Context, later *undoList) error {
			_, err := docker.Command(ctx, way.begin, on.ID)
			if err != nil {
				return err
			}
			later.add(func(ctx context.Context) error {
				_, err := docker.Command(ctx, way.end, on.ID)
				return err
			})
			_, err = on.WaitState(ctx, way.state, func(s docker.State) bool { return s.Status == way.state })
			return err
		}
		all = append(all, fault{"container", way.state, on, apply})
	}
	return all, nil
}
