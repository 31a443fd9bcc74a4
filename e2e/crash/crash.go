// SPDX-License-Identifier: Apache-2.0

package crash

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Volume is a file system that can lose its power.
type Volume struct {
	path       string // the device's file is path.N, and it is mounted at path
	generation int    // N
}

const (
	// These options expose missing fsyncs: a rename may reach the disk before the file's content, and background
	// writeback is delayed.
	options = "loop,noatime,noauto_da_alloc,noinit_itable,commit=300"
	// This otherwise unused feature makes the kernel write each 4 kB block separately, so an 8 kB Postgres page can be
	// torn.
	feature = "encrypt"

	shutdown   = 0x8004587d // EXT4_IOC_SHUTDOWN
	noLogFlush = 2          // what the journal has in memory is lost too

	synced, unsynced = "synced", "unsynced" // the files that prove each cut
)

// Make makes and mounts an empty volume at a path that does not exist yet.
func Make(ctx context.Context, path string, megabytes int64) (*Volume, error) {
	v := &Volume{path: path}
	f, err := os.Create(v.file())
	if err == nil {
		err = errors.Join(f.Truncate(megabytes<<20), f.Close(), os.Mkdir(path, 0o755))
	}
	if err != nil {
		return nil, fmt.Errorf("make a volume: %w", err)
	}
	if _, err := docker.Run(ctx, nil, "mkfs.ext4", "-q", "-b", "4096", "-O", feature, "-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1", v.file()); err != nil {
		return nil, err
	}
	if err := v.mount(ctx); err != nil {
		return nil, err
	}
	if f, err = os.Create(filepath.Join(v.path, synced)); err == nil {
		err = errors.Join(os.Mkdir(v.Dir(), 0o755), f.Sync(), f.Close())
	}
	if err != nil {
		return nil, errors.Join(err, v.Remove(ctx))
	}
	return v, nil
}

func (v *Volume) file() string { return fmt.Sprintf("%s.%d", v.path, v.generation) }

// Dir is the directory to mount in a container. It stays the same across power cuts.
func (v *Volume) Dir() string { return filepath.Join(v.path, "data") }

func (v *Volume) mount(ctx context.Context) error {
	_, err := docker.Run(ctx, nil, "mount", "-t", "ext4", "-o", options, v.file(), v.path)
	return err
}

// PowerCut cuts the power of all volumes at once. It returns the time between the first and the last.
func PowerCut(volumes ...*Volume) (time.Duration, error) {
	var wg sync.WaitGroup
	errs := make([]error, len(volumes))
	roots := make([]*os.File, len(volumes))
	for i, v := range volumes {
		wg.Go(func() {
			errs[i] = v.writeBackRandomBlocks()
			if errs[i] == nil {
				roots[i], errs[i] = os.Open(v.path)
			}
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return 0, fmt.Errorf("prepare a power cut: %w", err)
	}
	began := time.Now()
	for i, v := range volumes {
		wg.Go(func() {
			errs[i] = errors.Join(os.WriteFile(filepath.Join(v.path, unsynced), []byte(unsynced), 0o600),
				unix.IoctlSetPointerInt(int(roots[i].Fd()), shutdown, noLogFlush), roots[i].Close())
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return 0, fmt.Errorf("cut the power: %w", err)
	}
	return time.Since(began), nil
}

// writeBackRandomBlocks writes back some unsynced blocks, as the kernel may at any time and in any order.
func (v *Volume) writeBackRandomBlocks() error {
	const block = 4096
	return filepath.WalkDir(v.Dir(), func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) || (err == nil && !d.Type().IsRegular()) {
			return nil // files come and go while the node runs
		}
		if err != nil {
			return err
		}
		f, err := os.Open(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		defer f.Close()
		info, err := f.Stat()
		if err != nil {
			return err
		}
		for at := int64(0); at < info.Size(); at += block {
			if rand.IntN(2) == 0 {
				continue
			}
			if err := unix.SyncFileRange(int(f.Fd()), at, block, unix.SYNC_FILE_RANGE_WRITE|unix.SYNC_FILE_RANGE_WAIT_AFTER); err != nil {
				return fmt.Errorf("write back a part of %s: %w", path, err)
			}
		}
		return nil
	})
}

// Mount switches a volume on again after a power cut, and checks that it has lost what was not synced, and nothing else.
func (v *Volume) Mount(ctx context.Context) error {
	// The old file system writes to its device once more when its last reference goes. That may be late, because every
	// mount namespace created meanwhile holds one. So the volume continues on a copy.
	old := v.file()
	v.generation++
	if _, err := docker.Run(ctx, nil, "cp", "--sparse=auto", old, v.file()); err != nil {
		return err
	}
	if _, err := docker.Run(ctx, nil, "umount", "-l", v.path); err != nil {
		return err
	}
	if err := os.Remove(old); err != nil {
		return err
	}
	if err := v.mount(ctx); err != nil {
		return err
	}
	return v.verifyPowerCut()
}

// verifyPowerCut checks that the synced marker survived and the content of the unsynced one did not. Its name may: any
// fsync of another file commits the whole journal.
func (v *Volume) verifyPowerCut() error {
	if _, err := os.Stat(filepath.Join(v.path, synced)); err != nil {
		return fmt.Errorf("the power cut took what was synced: %w", err)
	}
	text, err := os.ReadFile(filepath.Join(v.path, unsynced))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if string(text) == unsynced {
		return errors.New("the power cut left what was not synced")
	}
	return nil
}

// Remove deletes the volume.
func (v *Volume) Remove(ctx context.Context) error {
	_, err := docker.Run(ctx, nil, "umount", "-l", v.path)
	return errors.Join(err, os.Remove(v.path), os.Remove(v.file()))
}
