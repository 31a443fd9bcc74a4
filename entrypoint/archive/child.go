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
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/entrypoint/subprocess"
	"github.com/pgquorum/pgquorum/pgctl/kit"
	"github.com/pgquorum/pgquorum/pgctl/proc"
)

// endLimit is how long a node that stops may take to archive its last WAL, unless PGQUORUM_STOP_TIMEOUT is longer. A primary that has only
// just begun may have to ask twice whether it may write.
const endLimit = 15 * time.Second

// notArchived is the warning of a stop.
const notArchived = "the last wal before the stop is not archived: it is on the volumes only, until a primary runs again"

// nice lets Postgres go first.
const nice = 10

// Serve is the child: it makes backups until ctx ends, or until process 1 does not need it any more. env is for programs that it starts.
func Serve(ctx context.Context, env []string, logger func(level, format string) *slog.Logger) error {
	var o order
	control, r, err := subprocess.Open(&o)
	if err != nil {
		return err
	}
	defer control.Close()
	_ = unix.Setpriority(unix.PRIO_PROCESS, 0, nice)
	log := logger(o.LogLevel, o.LogFormat).With("process", "backups")
	b, err := bucket.Open(o.Address, o.Credentials)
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
	var said sync.Mutex
	a := &backup.Archiver{
		Setup: o.Setup, Bucket: b, Log: log,
		Tell: func(s cluster.Archive) {
			said.Lock()
			defer said.Unlock()
			if text, err := json.Marshal(s); err == nil {
				_, _ = control.Write(append(text, '\n')) // if process 1 has gone, so will this one
			}
		},
		Run: server{children, &o, env}.run,
	}
	heard := make(chan struct{})
	go func() {
		defer close(heard)
		defer cancel()
		lines := bufio.NewScanner(r)
		lines.Buffer(nil, 1<<20)
		for lines.Scan() {
			var s backup.Scene
			if err := json.Unmarshal(lines.Bytes(), &s); err != nil {
				log.Warn("a line of process 1 is not understood", "err", err)
				return
			}
			if a.See(s); s.Stopped {
				return
			}
		}
	}()
	a.Work(ctx)
	select { // the signal may have overtaken the last scene
	case <-heard:
	case <-time.After(sceneEvery):
	}
	last, done := context.WithTimeout(context.WithoutCancel(ctx), o.EndLimit)
	defer done()
	if err := a.Finish(last); err != nil {
		log.Warn(notArchived, "err", err)
	}
	return nil
}

// server is the postgres of this node's data, for a trial restore.
type server struct {
	children *proc.Children
	o        *order
	env      []string
}

func (s server) run(ctx context.Context, args []string, input string) (string, error) {
	of, major := kit.Programs{Bin: s.o.BinDir}, kit.DataMajor(s.o.DataDir)
	if major != s.o.Major {
		var err error
		if of, err = kit.Find(s.o.StateDir, major); err != nil {
			return "", fmt.Errorf("find postgres %d: %w", major, err)
		}
	}
	var out, errs bytes.Buffer
	c, err := s.children.Start(proc.Spec{
		Path: filepath.Join(of.Bin, "postgres"), Args: args, Env: of.In(s.env), Dir: "/", Stdin: strings.NewReader(input), Stdout: &out, Stderr: &errs, Setpgid: true,
	})
	if err != nil {
		return "", err
	}
	exit, err := c.Finish(ctx)
	if err == nil && !exit.OK() {
		lines := strings.Split(strings.TrimSpace(errs.String()), "\n")
		err = fmt.Errorf("postgres ended with %s: %s", exit, strings.Join(lines[max(0, len(lines)-3):], "; "))
	}
	return out.String(), err
}
