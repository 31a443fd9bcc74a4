// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// How long the status may take to notice a mishap (docs/concepts.md).
const (
	noticeOnNode  = 30 * time.Second
	noticeInStore = 2 * time.Minute
)

const (
	strayFile  = "postgresql.conf.bak"
	ownSetting = "random_page_cost"
)

// Mishap returns once the mishap has had its effect.
func (w *world) Mishap(ctx context.Context, kind, node string) (err error) {
	claim, notice := claimRedundant, noticeOnNode
	switch kind {
	case "stray-file":
		err = w.leaveStrayFile(ctx, node)
	case "full-disk":
		err = w.fillDisk(node)
	case "bad-page":
		notice, err = 0, w.damagePage(ctx, node)
	case "bad-index":
		notice, err = 0, w.damageIndexEverywhere(ctx)
	case "lost-rollback":
		notice, err = 0, w.loseRollbackCopy(ctx)
	case "own-store":
		claim, notice, err = claimRestorable, noticeInStore, w.unshareStore(ctx, node)
	case "dropped-key":
		claim, notice, err = claimRestorable, noticeInStore, w.dropKey(ctx, node)
	case "locked-store":
		claim, notice, err = claimRestorable, noticeInStore, w.lockStore()
	case "full-pools":
		notice, err = 0, w.fillPools(ctx)
	case "own-setting":
		claim, err = claimConfiguration, w.editSetting(ctx, node)
	case "own-rule":
		claim, err = claimConfiguration, w.editRule(ctx, node)
	default:
		claim, notice, err = claimRestorable, noticeInStore, w.loseObjects(ctx, kind)
	}
	w.noticedBy[claim] = time.Now().Add(notice)
	return err
}

func (w *world) UndoMishaps(ctx context.Context) (err error) {
	for _, undo := range w.undo {
		err = errors.Join(err, undo(ctx))
	}
	w.undo = nil
	delete(w.noticedBy, claimRedundant)
	return err
}

// leaveStrayFile saves a copy as root, as people do before an edit.
func (w *world) leaveStrayFile(ctx context.Context, node string) error {
	w.undo = append(w.undo, func(context.Context) error { // a rewind or a clone may have moved it
		return walkFiles(w.options.Volumes[node], func(path string) error {
			if filepath.Base(path) != strayFile {
				return nil
			}
			return os.Remove(path)
		})
	})
	_, err := w.Exec(ctx, node, harness.FindData+`cd "$PGDATA" && cp postgresql.conf `+strayFile+` && su postgres -c 'test ! -r `+strayFile+`'`)
	return err
}

// walkFiles visits the files of a tree that changes meanwhile.
func walkFiles(dir string, visit func(path string) error) error {
	return filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			err = visit(path)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
}

// fillDisk takes all the space that the node's user has left. Root has some more, so the node cannot make this fail.
func (w *world) fillDisk(node string) error {
	filler, err := os.Create(w.options.Volumes[node] + ".filler")
	if err != nil {
		return err
	}
	defer filler.Close()
	w.undo = append(w.undo, func(context.Context) error { return os.Remove(filler.Name()) })
	var disk syscall.Statfs_t
	if err := syscall.Statfs(filler.Name(), &disk); err != nil {
		return err
	}
	return syscall.Fallocate(int(filler.Fd()), 0, 0, int64(disk.Bavail)*disk.Bsize)
}

// fillPools holds every connection that an ordinary role gets, and follows the primary as an application does.
func (w *world) fillPools(ctx context.Context) error {
	pool, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	var full atomic.Bool
	w.undo = append(w.undo, func(context.Context) error {
		stop()
		running.Wait()
		return nil
	})
	running.Go(func() {
		for again := time.Tick(time.Second); pool.Err() == nil; <-again {
			primary, _ := w.Primary(pool)
			for {
				c, err := w.login(pool, primary, "reporter")
				if err != nil {
					full.CompareAndSwap(false, sqlState(err) == tooManyConnections)
					break
				}
				running.Go(func() {
					_, _ = c.WaitForNotification(pool) // until the connection ends
					_ = c.Close(ctx)
				})
			}
		}
	})
	return w.Poll(ctx, "the connections to run out", func(context.Context) error { return harness.ErrorIf(!full.Load(), "none was refused") })
}

// editSetting changes the whole cluster on the primary, and only that node on a standby.
func (w *world) editSetting(ctx context.Context, node string) error {
	w.dropOwnConfigLater(node)
	value := strconv.Itoa(5 + w.random.IntN(1000))
	if _, err := w.SQL(ctx, node, "alter system set "+ownSetting+" = "+value); err != nil {
		return err
	}
	return w.reloadUntil(ctx, node, value, func(ctx context.Context) (string, error) { return w.query(ctx, node, "show "+ownSetting) })
}

// editRule rejects a guest in a file that pg_hba.conf includes.
func (w *world) editRule(ctx context.Context, node string) error {
	w.dropOwnConfigLater(node)
	const include = "include_if_exists more.conf"
	w.ExecAsPostgres(w.PrimaryNode(), harness.FindData+`cd "$PGDATA" && { grep -q '^`+include+`' pg_hba.conf || sed -i '1i `+include+`' pg_hba.conf; } && pgquorum reload`)
	w.ExecAsPostgres(node, harness.FindData+`echo 'host all guest3 all reject' >"$PGDATA/more.conf"`)
	return w.reloadUntil(ctx, node, rejected, func(ctx context.Context) (string, error) { return w.access(ctx, node, "guest3") })
}

func (w *world) reloadUntil(ctx context.Context, node, want string, read func(context.Context) (string, error)) error {
	if _, err := w.SQL(ctx, node, "select pg_reload_conf()"); err != nil {
		return err
	}
	return w.Poll(ctx, "the edit to be in force", func(ctx context.Context) error {
		got, err := read(ctx)
		return cmp.Or(err, harness.ErrorIf(got != want, "it is "+got))
	})
}

func (w *world) dropOwnConfigLater(node string) {
	w.undo = append(w.undo, func(ctx context.Context) error {
		if err := w.Redundant(ctx); err != nil {
			return err
		}
		_, err := w.Exec(ctx, node, "pgquorum config reset --node "+node)
		return err
	})
}

// loseObjects deletes the whole store, or something that a restore of the present needs.
func (w *world) loseObjects(ctx context.Context, kind string) error {
	if err := w.Acked(ctx, 40); err != nil { // commits that only this base backup and WAL can bring back
		return err
	}
	w.lostAt = time.Now()
	switch kind {
	case "lost-base":
		return os.Remove(w.newestObject("base/*/base.tar*"))
	case "lost-wal":
		segment := w.SwitchWAL()
		return w.Poll(ctx, segment+" to be archived", func(context.Context) error { return os.Remove(w.newestObject("wal/" + segment + ".zst")) })
	}
	return w.Poll(ctx, "the store to be empty", func(context.Context) error { return emptyDirectory(w.options.BackupDir) }) // nodes write meanwhile
}
