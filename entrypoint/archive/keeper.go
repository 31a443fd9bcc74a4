// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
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
	"github.com/pgquorum/pgquorum/internal/entrypoint/subprocess"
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
	EndLimit            time.Duration
}

// Keeper keeps the child running.
type Keeper struct {
	Config   *config.Config
	Postgres *pgctl.Options
	Major    int // of the image's Postgres
	Children *proc.Children
	Log      *slog.Logger
	Look     func() backup.Scene
	Last     func() backup.Scene   // when the node has stopped: see LastScene; may be nil
	Tell     func(cluster.Archive) // what the child says, or that it does nothing

	mu      sync.Mutex
	control *os.File
	child   *proc.Child
	kill    func() error // the child
	told    []byte       // the last scene; nil: the child has just begun

	telling sync.Mutex // keeps the calls of Tell in order
	said    cluster.Archive
	stall   stall
}

const sceneEvery = time.Second

// Run returns when ctx has ended, and the child has archived the last WAL or given up.
func (k *Keeper) Run(ctx context.Context) {
	keep, end := context.WithCancel(context.WithoutCancel(ctx))
	var last backup.Scene
	var deadline time.Time
	go func() {
		defer end()
		tick := time.NewTicker(sceneEvery)
		defer tick.Stop()
		var wrote *backup.Scene
		for ctx.Err() == nil {
			scene := k.Look()
			k.show(scene)
			k.watch(scene, time.Now())
			wrote = lastAsWriter(wrote, scene)
			select {
			case <-ctx.Done():
			case <-tick.C:
			}
		}
		if k.Last != nil {
			last, deadline = k.Last(), time.Now().Add(k.endLimit()+endMargin)
			last.Wrote = wrote
			k.show(last)
		}
	}()
	subprocess.Keep(keep, k.Log, "backups", k.start, k.endLimit()+endMargin)
	if !last.Elected && last.Wrote == nil {
		return
	}
	if err := k.finish(last, deadline); err != nil {
		k.Log.Warn(notArchived, "err", err)
	}
}

// endMargin lets a child say that its time is over before it is killed.
const endMargin = 2 * time.Second

// finish sees to it that a child gets the last scene and ends by itself: it has then logged how it went. A hand-over and the end of the lease
// kill the child along with Postgres, so it may take another one.
func (k *Keeper) finish(last backup.Scene, deadline time.Time) error {
	text, err := json.Marshal(last)
	if err != nil {
		return err
	}
	for tries := 0; k.child == nil || !k.child.Exit().OK() || !bytes.Equal(k.told, text); tries++ {
		if tries == 3 || !time.Now().Before(deadline) {
			return errors.New("the process for the backups hangs, or ends again and again")
		}
		child, err := k.start()
		if err != nil {
			return err
		}
		k.show(last)
		select {
		case <-child.Done():
		case <-time.After(time.Until(deadline)):
			_ = child.Kill()
			<-child.Done()
		}
	}
	return nil
}

func (k *Keeper) endLimit() time.Duration { return max(endLimit, k.Config.StopTimeout) }

func (k *Keeper) start() (*proc.Child, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("start the backups: %w", err)
	}
	cfg, pg := k.Config, k.Postgres
	ours, theirs, err := subprocess.Pair(order{
		Setup: backup.Setup{
			Address: cfg.Backup, Credentials: credentials(cfg), Keep: cfg.BackupKeep, Cluster: cfg.Cluster, Node: string(pg.Node),
			DataDir: pg.DataDir, TrialDir: filepath.Join(pg.StateDir, "trial"), CopyFile: filepath.Join(pg.StateDir, "backups-refused"), Program: program,
			VolumeFile: filepath.Join(pg.StateDir, "backups-volume"), NoTrial: !cfg.BackupTrial,
		},
		StateDir: pg.StateDir, BinDir: pg.BinDir, Major: k.Major, LogLevel: cfg.LogLevel, LogFormat: cfg.LogFormat, EndLimit: k.endLimit(),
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
	spec, err := subprocess.Spec(Args, env, theirs)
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
	k.control, k.child, k.kill, k.told = ours, child, child.Kill, nil
	k.mu.Unlock()
	go k.listen(ours)
	return child, nil
}

// listen passes on what the child says.
func (k *Keeper) listen(control *os.File) {
	for lines := bufio.NewScanner(control); lines.Scan(); {
		var said cluster.Archive
		if err := json.Unmarshal(lines.Bytes(), &said); err == nil {
			k.heard(said)
		}
	}
}

func (k *Keeper) heard(said cluster.Archive) {
	k.telling.Lock()
	defer k.telling.Unlock()
	k.said = said
	k.Tell(k.stall.amend(said))
}

// watch tells of a child that sends nothing. One that hangs, or is killed again and again, cannot say that itself.
func (k *Keeper) watch(scene backup.Scene, now time.Time) {
	k.telling.Lock()
	defer k.telling.Unlock()
	before := k.stall.amend(k.said)
	k.stall.see(scene, k.said.Sent, now)
	if after := k.stall.amend(k.said); after != before {
		k.Tell(after)
	}
}

// stall is for how long a primary has had WAL to send, and nothing has reached the bucket (PROTOCOL 19.11).
type stall struct {
	sent  cluster.LSN // the furthest so far: a new child begins at zero
	since time.Time
	lasts time.Duration
}

const stallTold = 2 * time.Minute

func (s *stall) see(scene backup.Scene, sent cluster.LSN, now time.Time) {
	if !scene.Primary {
		*s = stall{}
		return
	}
	if s.since.IsZero() || sent > s.sent || sent >= scene.End {
		s.since = now
	}
	s.sent, s.lasts = max(s.sent, sent), now.Sub(s.since)
}

// amend corrects what the child has said last.
func (s *stall) amend(said cluster.Archive) cluster.Archive {
	if s.lasts >= stallTold {
		said.AgeS = max(said.AgeS, int64(s.lasts.Seconds()))
		said.Trouble = cmp.Or(said.Trouble, "backups: nothing has reached the bucket for "+s.lasts.Round(time.Second).String()+
			". It does not answer, or the process for the backups does not run: see the log")
		said.Blocked = cmp.Or(said.Blocked, said.Trouble)
	}
	return said
}

// show sends the scene if it has changed.
func (k *Keeper) show(scene backup.Scene) {
	text, err := json.Marshal(scene)
	if err != nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.control == nil || bytes.Equal(text, k.told) {
		return
	}
	_ = k.control.SetWriteDeadline(time.Now().Add(sceneEvery))
	if _, err := k.control.Write(append(text, '\n')); err != nil { // the child is dead, or has read nothing for long: the next one may do better
		_, _ = k.kill(), k.control.Close()
		k.control = nil
		return
	}
	k.told = text
}
