// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const clockAheadSeconds = 7200

// Containers share the kernel's wall clock, so each program has to be deceived. Postgres takes the time of a commit from this call.
const clockLibrary = `#include <sys/time.h>
#include <time.h>
int gettimeofday(struct timeval *result, void *zone) {
	struct timespec now;
	timespec_get(&now, TIME_UTC);
	*result = (struct timeval){now.tv_sec + AHEAD, now.tv_nsec / 1000};
	return 0;
}
`

// goWallEpoch is what Go's time.Now adds to the kernel's seconds. On amd64 it is the operand of one instruction.
const goWallEpoch = 2682288000

// wrongClockFiles returns the files, by their mount points, with which a node's clock is ahead.
func (w *world) wrongClockFiles(ctx context.Context, node string) map[string]string {
	dir := w.T.TempDir()
	files := map[string]string{}
	for _, path := range []string{"/usr/local/bin/pgquorum", "/clock.so", "/etc/ld.so.preload"} {
		files[path] = filepath.Join(dir, filepath.Base(path))
	}
	harness.BashIn(w.T, ".", []string{"DIR=" + dir, "SOURCE=" + clockLibrary, fmt.Sprint("AHEAD=", clockAheadSeconds)}, `images/prepare gcc &&
		umask 022 && gcc -shared -fPIC -DAHEAD=$AHEAD -o "$DIR/clock.so" -x c - <<<"$SOURCE" && echo /clock.so >"$DIR/ld.so.preload"`)
	path := filepath.Join(dir, "pgquorum")
	_, errCopy := docker.Command(ctx, "cp", w.ContainerOf(node).ID+":/usr/local/bin/pgquorum", path)
	program, err := os.ReadFile(path)
	w.Must(errors.Join(errCopy, err))
	operand := binary.LittleEndian.AppendUint32(nil, goWallEpoch)
	if bytes.Count(program, operand) != 1 {
		needs.Missing(w.T, "the program's clock can be shifted only on amd64")
	}
	binary.LittleEndian.PutUint32(program[bytes.Index(program, operand):], goWallEpoch+clockAheadSeconds)
	w.Must(os.WriteFile(path, program, 0o755))
	return files
}

// ServeWithWrongClock lets a node commit with a clock that is ahead, and corrects it. A dump of a later time must have
// those commits, or be refused.
func (w *world) ServeWithWrongClock(ctx context.Context, node string) error {
	files := w.wrongClockFiles(ctx, node)
	for path, file := range files {
		w.options.Mounts[node+":"+path] = file
	}
	w.Must(w.Recreate(ctx, node, ""))
	w.Must(w.awaitProblem(ctx, node, cluster.ProblemClock))
	w.Must(w.Redundant(ctx))
	w.MustExec(node, "pgquorum switchover "+node)
	ahead := w.MustSQL(node, fmt.Sprint("select extract(epoch from now()) > ", time.Now().Unix()+clockAheadSeconds/2))
	w.Must(harness.ErrorIf(ahead != "t", "the clock of Postgres is right"))
	w.MustSQL(node, "create table early as select 'committed ahead' note")
	w.Must(w.Redundant(ctx))

	for path := range files {
		delete(w.options.Mounts, node+":"+path)
	}
	w.Must(w.Recreate(ctx, node, ""))
	w.Must(w.Redundant(ctx))
	w.AwaitNoProblem(cluster.ProblemClock)
	at := time.Now().UTC().Format(time.RFC3339Nano)
	w.MustSQL(w.PrimaryNode(), "drop table early")
	return w.hold(ctx, claimRestorable, func(ctx context.Context) (bool, error) {
		res, err := w.pgquorum(ctx, w.PrimaryNode(), "dump -t early --at "+at)
		w.say("  " + res.Stderr)
		whole, refused := strings.Contains(res.Stdout, "committed ahead"), res.Code != 0 && strings.Contains(res.Stderr, "clock")
		return true, cmp.Or(err, harness.ErrorIf(!whole && !refused, "the dump lacks a commit from before its target"))
	})
}
