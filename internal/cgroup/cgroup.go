// SPDX-License-Identifier: Apache-2.0

package cgroup

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Dir is where a container sees its own cgroup.
const Dir = "/sys/fs/cgroup"

// OOMKills returns how many processes of the cgroup the OOM killer has killed.
func OOMKills(dir string) (int, error) {
	text, err := read(dir, "memory.events", "memory/memory.oom_control")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) == 2 && f[0] == "oom_kill" {
			return strconv.Atoi(f[1])
		}
	}
	return 0, errors.New("the kernel does not count OOM kills")
}

// MaxProcesses returns the cgroup's pids.max, or 0 if there is no limit.
func MaxProcesses(dir string) (int, error) {
	text, err := read(dir, "pids.max", "pids/pids.max")
	if errors.Is(err, os.ErrNotExist) || text == "max" { // there is no such file where no limit can be set
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(text)
}

// SharesCPU reports whether the cgroup competes for CPU time as a whole, so that nice values count only within it.
func SharesCPU(dir string) bool {
	_, err := read(dir, "cpu.weight", "cpu/cpu.shares")
	return err == nil
}

func read(dir, v2, v1 string) (string, error) {
	text, err := os.ReadFile(filepath.Join(dir, v2))
	if err != nil {
		text, err = os.ReadFile(filepath.Join(dir, v1))
	}
	return strings.TrimSpace(string(text)), err
}
