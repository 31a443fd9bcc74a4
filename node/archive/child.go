// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/loglevel"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/subprocess"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
)

// Backups run in a child process of PID 1, so that compression and uploads cannot delay the renewal of the primary's
// lease. This is that child. On its control socket it reads its configuration, and then a line of JSON for each change
// of the cluster's state. It writes a line for each change of its own status. When the node stops, PID 1 sends a last
// state with Stopped set, and the child archives the remaining WAL before it exits.

// finalArchiveTimeout is how long a stopping node may take to archive its last WAL, unless PGQUORUM_STOP_TIMEOUT is
// longer. A newly promoted primary may first have to ask twice in the bucket whether another cluster writes there.
const finalArchiveTimeout = 15 * time.Second

// notArchived is the warning when that fails.
const notArchived = "the last wal before the stop is not archived: it is on the volumes only, until a primary runs again"

// maxStateBytes allows for all versions of the configuration, even if JSON escapes each of their bytes.
const maxStateBytes = 64 * cluster.ConfigBytesMax

// Serve is the main function of the child process. It takes backups until ctx ends or PID 1 closes the control socket.
// env is for the programs that it starts.
func Serve(ctx context.Context, env []string, logger func(level, format string) *slog.Logger) error {
	var cfg childConfig
	control, r, err := subprocess.OpenControl(&cfg)
	if err != nil {
		return err
	}
	defer control.Close()
	log := logger(cfg.LogLevel, cfg.LogFormat).With("process", "backups")
	b, err := bucket.Open(cfg.Address, cfg.Credentials)
	if err != nil {
		return err
	}
	daily, err := backup.ParseDailyTime(cfg.DailyTime)
	if err != nil {
		return err
	}
	children, err := proc.New(proc.Options{Logger: log})
	if err != nil {
		return err
	}
	defer children.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var writeMu sync.Mutex
	var cpus cpuShare
	a := &backup.Archiver{
		Setup: cfg.Setup, Bucket: b, Daily: daily, Log: log,
		Tell: func(s cluster.Archive) {
			writeMu.Lock()
			defer writeMu.Unlock()
			// Doing names the work on a base backup, and AgeS is the archive's lag. Sent is the end of all archived
			// WAL, and Until that of the complete segments.
			// Sent equals Until while the archive ends with a complete segment, as it does while it catches up.
			cpus.use(s.Doing != "" || (s.AgeS > 0 && s.Sent == s.Until))
			if text, err := json.Marshal(s); err == nil {
				_, _ = control.Write(append(text, '\n')) // if PID 1 is gone, this process ends too
			}
		},
		Run: postgresRunner{children, &cfg, env}.run,
	}
	inputDone := make(chan struct{})
	go func() {
		defer close(inputDone)
		defer cancel()
		lines := bufio.NewScanner(r)
		lines.Buffer(nil, maxStateBytes)
		for lines.Scan() {
			var s update
			if err := json.Unmarshal(lines.Bytes(), &s); err != nil {
				log.Warn("malformed message from pid 1", "err", err)
				return
			}
			_ = loglevel.Set(s.LogLevel) // the line of ArchiveLastWAL has none
			a.SetState(s.ClusterState)
			if s.Stopped {
				return
			}
		}
	}()
	a.Serve(ctx) // the stop waits for the last WAL, and not for the end of a base backup
	select {     // the signal may have overtaken the final state
	case <-inputDone:
	case <-time.After(stateInterval):
	}
	last, done := context.WithTimeout(context.WithoutCancel(ctx), cfg.EndLimit)
	defer done()
	if err := a.ArchiveFinalWAL(last); err != nil {
		log.Warn(notArchived, "err", err)
	}
	return nil
}

// cpuShare gives the process all CPUs during a base backup or a backlog of whole segments. Otherwise it has the one that
// it was started with, which costs less when idle.
type cpuShare struct{ idle int } // GOMAXPROCS to return to; zero: it is in force

func (c *cpuShare) use(all bool) {
	switch {
	case all && c.idle == 0:
		c.idle = runtime.GOMAXPROCS(0)
		runtime.SetDefaultGOMAXPROCS()
	case !all && c.idle != 0:
		runtime.GOMAXPROCS(c.idle)
		c.idle = 0
	}
}

// postgresRunner runs the postgres binary that matches this node's data, for restore tests.
type postgresRunner struct {
	children *proc.Children
	config   *childConfig
	env      []string
}

func (s postgresRunner) run(ctx context.Context, args []string, input string) (string, error) {
	programs, major := kit.Programs{Bin: s.config.BinDir}, kit.DataMajor(s.config.DataDir)
	if major != s.config.Major { // the image is newer than the data, whose programs are saved on the volume as a kit
		var err error
		if programs, err = kit.Find(s.config.StateDir, major); err != nil {
			return "", fmt.Errorf("find postgres %d: %w", major, err)
		}
	}
	var out, errs bytes.Buffer
	c, err := s.children.Start(proc.Spec{
		Path: filepath.Join(programs.Bin, "postgres"), Args: args, Env: programs.Environ(s.env), Dir: "/",
		Stdin: strings.NewReader(input), Stdout: &out, Stderr: &errs, Setpgid: true,
	})
	if err != nil {
		return "", err
	}
	exit, err := c.Finish(ctx)
	if err == nil && !exit.OK() {
		lines := strings.Split(strings.TrimSpace(errs.String()), "\n")
		err = fmt.Errorf("postgres exited with %s: %s", exit, strings.Join(lines[max(0, len(lines)-3):], "; "))
	}
	return out.String(), err
}
