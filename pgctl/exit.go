// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/cgroup"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/versions"
)

// When Postgres exits unasked, the node has to choose between a restart and a new copy of the data, and to tell the
// operator why. All that is known is the exit status, the end of the server log and the container's count of OOM kills.
// The text appears in the cluster's status, so it must not quote a client's statement.

// Exit describes an unexpected exit of Postgres.
type Exit struct {
	Status proc.Exit
	Tail   []string // the last lines it wrote to stderr

	MayRefuse   bool // it had preloaded an extension that may refuse replay: see ReplicasRefused
	OutOfMemory bool // the kernel's OOM killer killed one of its processes

	Shutdown time.Duration // how long it had been shutting down
}

func (e Exit) Error() string {
	text, reason := fmt.Sprintf("postgres exited (%v)", e.Status), fatalLogLine(e.Tail)
	if e.OutOfMemory {
		return text + ": " + cluster.OutOfMemory + "; raise the container's memory limit, or lower work_mem, shared_buffers or max_connections"
	}
	// fatalLogLine appends redoAt and the WAL record if the error arose in replay.
	if _, record, found := strings.Cut(reason, redoAt); found { // "0/3033A78 for Tablespace/CREATE: ..."
		_, manager, _ := strings.Cut(record, " for ")
		manager, _, _ = strings.Cut(manager, "/")
		if strings.Contains(reason, "No space left on device") {
			reason += "; a DROP on the primary does not reach this node: enlarge its volume, or, if the data is small enough now, re-clone it with `pgquorum make-room` there (docs/guides/troubleshooting.md#free-space-for-a-clone)"
		}
		return "postgres cannot replay a record of " + manager + ": " + reason
	}
	if e.Status.Signal != 0 && !strings.HasPrefix(reason, "FATAL:") && !strings.HasPrefix(reason, "PANIC:") {
		return text // a killed server logs no reason, and its last line may quote a client's statement, which must not become public
	}
	return text + ": " + reason
}

// killedForMemory reports whether the OOM killer killed Postgres, given that it ran in the container while Postgres
// ran. Its victim may have been another process, so any other cause in the log takes precedence. A log that goes to a
// file shows none.
func (e Exit) killedForMemory() bool {
	if e.Status.Signal != 0 {
		return e.Status.Signal == syscall.SIGKILL
	}
	for _, line := range slices.Backward(e.Tail) {
		if m := childSignal.FindStringSubmatch(line); m != nil {
			return m[1] == "9"
		}
	}
	return !e.Status.OK()
}

// ReplicasRefused reports that an extension refuses to replay a record on any standby (PROTOCOL 8.6). The message alone
// is not proof: any client can get it into the log.
func (e Exit) ReplicasRefused() bool {
	return e.MayRefuse && slices.ContainsFunc(e.Tail, func(l string) bool { return strings.Contains(l, versions.ParadeDBRefusal) })
}

// oomKills is zero where the kernel does not count them.
func oomKills() int {
	n, _ := cgroup.OOMKills(cgroup.Dir)
	return n
}

var childSignal = regexp.MustCompile(`LOG:  .* was terminated by signal (\d+)`)

// Exits delivers each unexpected exit of Postgres.
func (p *Postgres) Exits() <-chan Exit { return p.supervisor.exits }

// exit describes how the server exited. Call it only after the exit.
func (s *server) exit() Exit {
	e := Exit{Status: s.child.Exit(), Tail: s.tail.lines(), MayRefuse: versions.PreloadsPgSearch(s.preload)}
	e.OutOfMemory = oomKills() > s.oomKills && e.killedForMemory()
	if since := s.stoppingSince.Load(); since != nil {
		e.Shutdown = time.Since(*since)
	}
	return e
}
