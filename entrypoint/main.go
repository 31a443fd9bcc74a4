// SPDX-License-Identifier: Apache-2.0

// Command pgquorum is process 1 of the container. This package looks at the arguments, does what process 1 owes
// (signals, reaping, the watchdog child), prepares the node while it is still root, and connects the other packages.
// It decides nothing about the cluster.
//
// Start with run in main.go, then dispatch.go, which decides whether the arguments mean a server of ours or belong to the
// image's own entrypoint. single.go is single mode. image.go does the work of the official entrypoint for images
// that do not have it. cluster.go is cluster mode: member.go prepares the node while we are
// still root, then package node runs it.
package main

import (
	"context"
	"fmt"
	"os"
	"runtime/debug"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/pgctl/libpq"
)

// Exit codes of our own. When Postgres ends, its code is passed on, or 128+n if signal n ended it.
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
	// Where we run as Postgres' user, somebody who may read files from SQL could otherwise read PGQUORUM_SECRET in our environment
	// in /proc. A single server has no such secret, and scripts there write to /proc/1/fd/1.
	if len(os.Args) > 1 && (os.Args[1] != "run" || config.ClusterMode(os.Environ())) {
		if err := setDumpable(false); err != nil {
			fmt.Fprintln(os.Stderr, "pgquorum: warning: hide the environment:", err)
		}
	}
	env := os.Environ()
	libpq.Unset(env)
	setMemoryLimits(env)
	maySwitchUser = true
	os.Exit(run(context.Background(), os.Args[1:], env, os.Stdin, os.Stdout, os.Stderr))
}

// setMemoryLimits keeps this process small: the memory of the container is for Postgres. GOGC and GOMEMLIMIT in the environment
// have priority.
func setMemoryLimits(env []string) {
	if config.Lookup(env, "GOGC") == "" {
		debug.SetGCPercent(25)
	}
	if config.Lookup(env, "GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(64 << 20)
	}
}
