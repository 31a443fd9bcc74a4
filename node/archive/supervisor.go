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
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/loglevel"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/subprocess"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
)

// Backups run in a child process, so that their load cannot delay the renewal of the primary's lease. This is PID 1's
// side: it restarts the child, sends it the cluster's state, and passes its status on.
//
// The child may be killed at any time, in particular by a fence, with which a primary that must stop writing ends all
// its processes. The next one finds its place from the bucket. What the bucket cannot tell it is kept here: that this
// cluster was seen writing there, and the last state in which this node did. When the node stops, a child must still
// get the final state, so that it archives the last WAL.

// Args are the arguments that make pgquorum run as the backup child.
var Args = []string{"archive"}

// childConfig is the first line that the child receives. Each later line is a cluster state, and the child sends
// cluster.Archive lines back.
type childConfig struct {
	backup.Setup
	StateDir, BinDir    string
	Major               int // of the programs in BinDir
	LogLevel, LogFormat string
	EndLimit            time.Duration
	DailyTime           string
}

// update is each later line.
type update struct {
	backup.ClusterState
	LogLevel string
}

// Supervisor supervises the backup child process. Look returns the current cluster state.
type Supervisor struct {
	Config   *config.Config
	Postgres *pgctl.Options
	Major    int // of the image's Postgres
	Children *proc.Children
	Log      *slog.Logger
	Look     func() backup.ClusterState
	Last     func() backup.ClusterState // the final state, after the node has stopped; may be nil
	Tell     func(cluster.Archive)      // receives the child's status, corrected for stalls

	StoreFile string          // see backup.Setup
	Changed   <-chan struct{} // has the state sent before the next stateInterval; may be nil

	mu      sync.Mutex
	control *os.File // the socket to the current child; nil: there is none that reads
	child   *proc.Child
	kill    func() error // kills the child
	sent    []byte       // the last state sent, without its Config; nil: the child has just started
	config  uint64       // the newest version of the configuration that the child has

	wrote       atomic.Pointer[backup.ClusterState] // the last state in which this node archived; see lastAsWriter
	credentials atomic.Pointer[bucket.Credentials]  // nil: those of Config

	statusMu sync.Mutex // serialises the calls of Tell
	status   cluster.Archive
	stall    stallDetector
}

const stateInterval = time.Second

// configWriteTimeout is longer than stateInterval: the configuration may not fit into the socket's buffer, and a child
// that has just started is not reading yet.
const configWriteTimeout = 5 * time.Second

// Run returns when ctx has ended, and the child has archived the last WAL or given up.
func (k *Supervisor) Run(ctx context.Context) {
	// The child outlives ctx until the goroutine has sent it the final state.
	keep, end := context.WithCancel(context.WithoutCancel(ctx))
	var last backup.ClusterState
	var deadline time.Time
	go func() {
		defer end()
		tick := time.NewTicker(stateInterval)
		defer tick.Stop()
		sawWriter := "" // kept here, because a fence may kill the child
		for ctx.Err() == nil {
			state := k.Look()
			sawWriter = cmp.Or(state.Told.Writes, sawWriter)
			state.SawWriter = sawWriter
			k.sendState(state)
			k.checkStall(state, time.Now())
			k.wrote.Store(lastAsWriter(k.wrote.Load(), state))
			select {
			case <-ctx.Done():
			case <-tick.C:
			case <-k.Changed:
			}
		}
		if k.Last != nil {
			last, deadline = k.Last(), time.Now().Add(k.finalArchiveTimeout()+killMargin)
			last.Wrote, last.SawWriter = k.wrote.Load(), sawWriter
			k.sendState(last)
		}
	}()
	subprocess.Supervise(keep, k.Log, "backups", k.startChild, k.finalArchiveTimeout()+killMargin)
	if !last.Elected && last.Wrote == nil { // the last WAL is another node's to archive
		return
	}
	if err := k.archiveFinalWAL(last, deadline); err != nil {
		k.Log.Warn(notArchived, "err", err)
	}
}

// killMargin lets a child log its timeout before it is killed.
const killMargin = 2 * time.Second

// archiveFinalWAL ensures that a child receives the final state and exits by itself, having logged the result. A
// switchover or an expired lease kills the child along with Postgres, so a new one may be needed.
func (k *Supervisor) archiveFinalWAL(last backup.ClusterState, deadline time.Time) error {
	text, err := marshalWithoutConfig(last)
	if err != nil {
		return err
	}
	for tries := 0; k.child == nil || !k.child.Exit().OK() || !bytes.Equal(k.sent, text); tries++ {
		if tries == 3 || !time.Now().Before(deadline) {
			return errors.New("the backup process hangs or keeps exiting")
		}
		child, err := k.startChild()
		if err != nil {
			return err
		}
		k.sendState(last)
		select {
		case <-child.Done():
		case <-time.After(time.Until(deadline)):
			_ = child.Kill()
			<-child.Done()
		}
	}
	return nil
}

// lastWALTimeout is how much an unreachable bucket may prolong the outage of an upgrade.
const lastWALTimeout = 5 * time.Second

// ArchiveLastWAL archives the rest of the WAL of a primary that has shut down, while the node keeps running. It starts a
// child for that alone.
func (k *Supervisor) ArchiveLastWAL(ctx context.Context) {
	last := k.Last()
	last.Wrote = k.wrote.Load()
	if last.Wrote == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lastWALTimeout)
	defer cancel()
	child, control, err := k.spawn()
	if err == nil {
		defer control.Close()
		_ = control.SetWriteDeadline(time.Now().Add(lastWALTimeout))
		err = json.NewEncoder(control).Encode(last)
		_, ended := child.Finish(ctx)
		err = errors.Join(err, ended)
	}
	if err != nil {
		k.Log.Warn("the backups of the old data lack its last wal", "err", err)
	}
}

func (k *Supervisor) finalArchiveTimeout() time.Duration {
	return max(finalArchiveTimeout, k.Config.StopTimeout)
}

// TrialDir is where a restore test has its copy of the data.
func TrialDir(stateDir string) string { return filepath.Join(stateDir, "trial") }

// spawn starts a child, and returns its control socket.
func (k *Supervisor) spawn() (*proc.Child, *os.File, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, nil, fmt.Errorf("start the backups: %w", err)
	}
	cfg, pg := k.Config, k.Postgres
	ours, theirs, err := subprocess.ControlPair(childConfig{
		Address: cfg.Backup, Credentials: k.currentCredentials(), Keep: cfg.BackupKeep, Cluster: cfg.Cluster,
		Node:    string(pg.Node),
		DataDir: pg.DataDir, TrialDir: TrialDir(pg.StateDir),
		CopyFile: filepath.Join(pg.StateDir, "backups-refused"), Program: program,
		VolumeFile: filepath.Join(pg.StateDir, datadir.BirthFile), NoTrial: !cfg.BackupTrial, StoreFile: k.StoreFile,
		KeepMonthly: cfg.BackupKeepMonthly, KeepEarlier: cfg.BackupKeepEarlier, OnChange: cfg.BackupSchedule == "change",
		StateDir: pg.StateDir, BinDir: pg.BinDir, Major: k.Major, LogLevel: loglevel.Name(), LogFormat: cfg.LogFormat,
		EndLimit: k.finalArchiveTimeout(), DailyTime: cfg.BackupTime,
	})
	if err != nil {
		return nil, nil, fmt.Errorf("start the backups: %w", err)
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
		return nil, nil, fmt.Errorf("start the backups: %w", err)
	}
	child, err := k.Children.Start(spec)
	if err != nil {
		_ = ours.Close()
		return nil, nil, err
	}
	return child, ours, nil
}

func (k *Supervisor) startChild() (*proc.Child, error) {
	k.mu.Lock() // or SetCredentials could miss this child
	defer k.mu.Unlock()
	child, ours, err := k.spawn()
	if err != nil {
		return nil, err
	}
	_ = k.control.Close() // of the previous child
	k.control, k.child, k.kill, k.sent, k.config = ours, child, child.Kill, nil, 0
	go k.relayStatus(ours)
	return child, nil
}

func (k *Supervisor) currentCredentials() bucket.Credentials {
	return *cmp.Or(k.credentials.Load(), new(Credentials(k.Config)))
}

// SetCredentials replaces a child that has others. Its work is resumed as after a fence.
func (k *Supervisor) SetCredentials(c bucket.Credentials) {
	k.mu.Lock()
	defer k.mu.Unlock()
	changed := c != k.currentCredentials()
	k.credentials.Store(&c)
	if changed && k.kill != nil {
		_ = k.kill() // it may have exited
	}
}

// relayStatus forwards the child's status reports.
func (k *Supervisor) relayStatus(control *os.File) {
	for lines := bufio.NewScanner(control); lines.Scan(); {
		var status cluster.Archive
		if err := json.Unmarshal(lines.Bytes(), &status); err == nil {
			k.setStatus(status)
		}
	}
}

func (k *Supervisor) setStatus(status cluster.Archive) {
	k.statusMu.Lock()
	defer k.statusMu.Unlock()
	k.status = status
	k.Tell(k.stall.amend(status))
}

func marshalWithoutConfig(state backup.ClusterState) ([]byte, error) {
	state.Config = nil
	return json.Marshal(update{state, loglevel.Name()})
}

// sendState sends the cluster state to the child if it has changed. The configuration is large and rarely changes, so
// it is encoded only if the child lacks its newest version.
func (k *Supervisor) sendState(state backup.ClusterState) {
	text, err := marshalWithoutConfig(state)
	if err != nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	config := k.config
	if n := len(state.Config); n > 0 {
		config = state.Config[n-1].Version
	}
	if k.control == nil || (bytes.Equal(text, k.sent) && config == k.config) {
		return
	}
	line, limit := text, stateInterval
	if config != k.config {
		if line, err = json.Marshal(update{state, loglevel.Name()}); err != nil {
			return
		}
		limit = configWriteTimeout
	}
	_ = k.control.SetWriteDeadline(time.Now().Add(limit))
	if _, err := k.control.Write(append(line, '\n')); err != nil { // the child is dead or not reading: replace it
		_, _ = k.kill(), k.control.Close()
		k.control = nil
		return
	}
	k.sent, k.config = text, config
}
