// SPDX-License-Identifier: Apache-2.0

package docker

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
)

// Process is a process of a container. Signalling it directly avoids Docker's latency.
type Process struct {
	Pid    int // on the host
	Inner  int // in the container
	Parent int // on the host
	Name   string
}

// Processes lists the container's processes, whichever Docker daemon on this host runs it. The list is empty if it is
// not running or not visible.
func (c Container) Processes() ([]Process, error) {
	dirs, err := os.ReadDir("/proc")
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	var list []Process
	for _, d := range dirs {
		pid, err := strconv.Atoi(d.Name())
		if err != nil {
			continue
		}
		if group, err := os.ReadFile("/proc/" + d.Name() + "/cgroup"); err != nil || !bytes.Contains(group, []byte(c.ID)) {
			continue // it may have ended meanwhile
		}
		text, err := os.ReadFile("/proc/" + d.Name() + "/status")
		if err != nil {
			continue
		}
		p := Process{Pid: pid}
		for line := range strings.Lines(string(text)) {
			key, value, _ := strings.Cut(strings.TrimSpace(line), ":")
			f := strings.Fields(value)
			switch {
			case len(f) == 0:
			case key == "Name":
				p.Name = f[0]
			case key == "PPid":
				p.Parent, _ = strconv.Atoi(f[0])
			case key == "NSpid":
				p.Inner, _ = strconv.Atoi(f[len(f)-1])
			}
		}
		list = append(list, p)
	}
	return list, nil
}

// Init returns the host PID of the container's PID 1.
func (c Container) Init() (int, error) {
	list, err := c.Processes()
	for _, p := range list {
		if p.Inner == 1 {
			return p.Pid, nil
		}
	}
	return 0, fmt.Errorf("find PID 1 of %s: it does not run, or is not in reach (%w)", c.ID, err)
}
