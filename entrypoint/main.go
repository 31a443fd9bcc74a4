// SPDX-License-Identifier: Apache-2.0

// Command pgquorum is PID 1 of the container. It dispatches on the arguments, handles signals, reaps children, prepares
// the node while it is still root, and wires the other packages together. It makes no cluster decisions.
//
// Start with commands.go, the table of subcommands, and dispatch.go, which decides what "pgquorum run" starts: a
// standalone server (single.go), a cluster member (cluster.go, then member.go and package node), or the image's own
// entrypoint (image.go). A node in place starts through inplace_start.go, and runs as inplace.go and inplace_node.go.
//
//   - Before Postgres starts: user.go chooses the user. ownership.go, hostdir.go, rundir.go, datadir.go and lock.go
//     prepare and lock the directories, and identity.go identifies the volume. secrets.go reads the secrets, and
//     prestart.go runs the user's own command.
//   - Data with another past: origin.go (a single server's), growth.go (a node's in place), format1.go (the first release's) and formermember.go (a
//     cluster's, under a single server). restore.go is for data that comes from a backup.
//   - Other subcommands: gateway*.go, leave.go with departure.go, past.go (an earlier state of the data), kit.go (saves
//     the image's binaries for an upgrade), help.go and version.go.
//   - For all of them: logger.go, signals.go and mainthread.go.
package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/libpq"
)

// Exit codes of our own. When Postgres exits, its code is passed on, or 128+n if signal n killed it.
const (
	exitOK       = 0
	exitFailure  = 1
	exitUsage    = 2
	exitTemp     = 75 // EX_TEMPFAIL: the volume is in use by another container
	exitConfig   = 78 // EX_CONFIG: invalid settings
	exitNotFound = 127
	exitSignal   = 128
)

func main() {
	if filepath.Base(os.Args[0]) == "postgres" {
		os.Exit(standInForPostgres(os.Args[1:], os.Environ(), os.Stderr))
	}
	if config.InPlace(os.Environ()) {
		_ = os.Setenv("PATH", pathWithShimsLast(os.Getenv("PATH"))) // the name is valid
	}
	// SQL can read files as the postgres user, including PGQUORUM_SECRET in our /proc/PID/environ. A standalone server
	// has no such secret, and scripts there write to /proc/1/fd/1.
	if len(os.Args) > 1 && (os.Args[1] != "run" || config.ClusterMode(os.Environ())) {
		if err := setDumpable(false); err != nil {
			fmt.Fprintln(os.Stderr, "pgquorum: warning: hide the environment:", err)
		}
	}
	env := os.Environ()
	releaseMainThread(os.Args[1:], env)
	libpq.Unset(env)
	setMemoryLimits(env)
	maySwitchUser = true
	os.Exit(run(context.Background(), os.Args[1:], env, os.Stdin, os.Stdout, os.Stderr))
}

// startTime is how long a process may take to set itself up. Its heap grows meanwhile, and at the usual pace the collector would run
// after every few hundred kilobytes.
const startTime = 3 * time.Second

// setMemoryLimits keeps this process small: the memory of the container is for Postgres. GOGC and GOMEMLIMIT in the
// environment have priority.
func setMemoryLimits(env []string) {
	if config.Lookup(env, "GOGC") == "" {
		debug.SetGCPercent(200)
		time.AfterFunc(startTime, func() {
			debug.SetGCPercent(25)
			debug.FreeOSMemory()
		})
	}
	if config.Lookup(env, "GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(64 << 20)
	}
}
