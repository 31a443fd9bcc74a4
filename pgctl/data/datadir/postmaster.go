// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// PostmasterReady reads from postmaster.pid whether the server with this PID accepts connections, and where its socket
// is. That is cheaper than connecting.
func PostmasterReady(dataDir string, pid int) (socketDir string, port int, ready bool) {
	l, state := readPIDFile(dataDir, pid)
	if state != "ready" && state != "standby" {
		return "", 0, false
	}
	port, _ = strconv.Atoi(l[3])
	return l[4], port, true
}

// Stopping reports whether the server with this PID has begun to shut down.
func Stopping(dataDir string, pid int) bool {
	_, state := readPIDFile(dataDir, pid)
	return state == "stopping"
}

// PostmasterPID returns the PID in postmaster.pid, or zero. That of a single-user server is negative.
func PostmasterPID(dataDir string) int {
	text, _ := os.ReadFile(filepath.Join(dataDir, "postmaster.pid"))
	line, _, _ := strings.Cut(string(text), "\n")
	pid, _ := strconv.Atoi(strings.TrimSpace(line))
	return pid
}

// readPIDFile reads postmaster.pid, which has the PID in line 1, the port in line 4, the socket directory in line 5 and
// the state in line 8. The state is empty if the file is incomplete or belongs to another server.
func readPIDFile(dataDir string, pid int) (lines []string, state string) {
	text, _ := os.ReadFile(filepath.Join(dataDir, "postmaster.pid"))
	lines = strings.Split(string(text), "\n")
	if len(lines) < 8 || strings.TrimSpace(lines[0]) != strconv.Itoa(pid) {
		return nil, ""
	}
	return lines, strings.TrimSpace(lines[7])
}
