// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/entrypoint/beside"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/proc"
)

// Args are the arguments with which our program is the child.
var Args = []string{"archive"}

// order is the first line that the child gets. Each later one is a backup.Scene, and its answers are cluster.Archive.
type order struct {
	backup.Setup
	StateDir, BinDir    string
	Major               int // of the programs in BinDir
	LogLevel, LogFormat string
}

// Keeper keeps the child running.
type Keeper struct {
	Config   *config.Config
	Postgres *pgctl.Options
	Major    int // of the image's Postgres
	Children *proc.Children
	Log      *slog.Logger
	Look     func() backup.Scene
	Tell     func(cluster.Archive) // what the child says

	mu      sync.Mutex
	control *os.File
	told    []byte // the last scene; nil: the child has just begun
}

const sceneEvery = time.Second

// Run returns when ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	go func() {
		tick := time.NewTicker(sceneEvery)
		defer tick.Stop()
		for ctx.Err() == nil {
			k.show()
			select {
			case <-ctx.Done():
			case <-tick.C:
			}
		}
	}()
	beside.Keep(ctx, k.Log, "backups", k.start, endLimit+time.Second)
}

func (k *Keeper) start() (*proc.Child, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("start the backups: %w", err)
	}
	cfg, pg := k.Config, k.Postgres
	ours, theirs, err := beside.Pair(order{
		Setup: backup.Setup{
			Address: cfg.Backup, Credentials: credentials(cfg), Keep: cfg.BackupKeep, Cluster: cfg.Cluster, Node: string(pg.Node),
			DataDir: pg.DataDir, TrialDir: filepath.Join(pg.StateDir, "trial"), CopyFile: filepath.Join(pg.StateDir, "backups-refused"), Program: program,
		},
		StateDir: pg.StateDir, BinDir: pg.BinDir, Major: k.Major, LogLevel: cfg.LogLevel, LogFormat: cfg.LogFormat,
	})
	if err != nil {
		return nil, fmt.Errorf("start the backups: %w", err)
	}
	defer theirs.Close()
	var env []string
	for _, kv := range pg.Env {
		if !strings.HasPrefix(kv, "POSTGRES_PASSWORD") {
			env = append(env, kv)
		}
	}
	spec, err := beside.Spec(Args, env, theirs)
	if err != nil {
		return nil, fmt.Errorf("start the backups: %w", err)
	}
	child, err := k.Children.Start(spec)
	if err != nil {
		_ = ours.Close()
		return nil, err
	}
	k.mu.Lock()
	_ = k.control.Close() // of the last child
	k.control, k.told = ours, nil
	k.mu.Unlock()
	go k.listen(ours)
	return child, nil
}

// listen passes on what the child says.
func (k *Keeper) listen(control *os.File) {
	for lines := bufio.NewScanner(control); lines.Scan(); {
		var said cluster.Archive
		if err := json.Unmarshal(lines.Bytes(), &said); err == nil {
			k.Tell(said)
		}
	}
}

// show sends the scene if it has changed.
func (k *Keeper) show() {
	text, err := json.Marshal(k.Look())
	if err != nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.control == nil || bytes.Equal(text, k.told) {
		return
	}
	_ = k.control.SetWriteDeadline(time.Now().Add(sceneEvery))
	if _, err := k.control.Write(append(text, '\n')); err != nil { // the child is dead, or will be: half a line is of no use to it
		_ = k.control.Close()
		k.control = nil
		return
	}
	k.told = text
}
