// SPDX-License-Identifier: Apache-2.0

package past

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgctl/data/restored"
)

// A backup may be of an older major version than the image. This file runs Postgres' programs on a restored directory
// with the right binaries: the image's own, or a kit, which is those of an older image saved on the node's volume.

// dataDir is restored data with the programs of its version.
type dataDir struct {
	restored.Dir
	job       *Job
	programs  kit.Programs
	major     int
	superuser string // the role that initdb made
}

func (j *Job) dataDir(path string, major int) (*dataDir, error) {
	programs, err := j.Programs.forMajor(major)
	d := &dataDir{job: j, programs: programs, major: major}
	d.Path = path
	d.Run = func(ctx context.Context, args []string, input string) (string, error) {
		return d.run(ctx, "postgres", input, args...)
	}
	return d, err
}

// command describes a run of a program of the data's version.
func (d *dataDir) command(name string, args ...string) proc.Spec {
	return proc.Spec{Path: filepath.Join(d.programs.Bin, name), Args: args, Env: d.programs.Environ(d.job.Env), Dir: "/", Setpgid: true}
}

func (d *dataDir) run(ctx context.Context, name, input string, args ...string) (string, error) {
	var out, log bytes.Buffer
	spec := d.command(name, args...)
	spec.Stdin, spec.Stdout, spec.Stderr = strings.NewReader(input), &out, &log
	if err := d.job.Children.Run(ctx, spec); err != nil {
		return "", fmt.Errorf("run %s on the restored data: %w: %s", name, err, lastLines(&log))
	}
	return out.String(), nil
}

func lastLines(log *bytes.Buffer) string {
	lines := strings.Split(strings.TrimSpace(log.String()), "\n")
	return strings.Join(lines[max(0, len(lines)-3):], "; ")
}

// isolation keeps a server from acting as the original: it archives nothing, waits for no standby, and has no background
// workers, which run subscriptions and scheduled jobs.
var isolation = []string{"archive_mode=off", "synchronous_standby_names=", "max_worker_processes=0", "max_logical_replication_workers=0"}
