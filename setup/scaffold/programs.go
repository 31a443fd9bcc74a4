// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/setup/swap"
)

// keptPrograms is the number of earlier versions that stay for stopped containers, which init cannot see. One that needs
// a still older version fails to start, until `docker compose up` recreates it.
const keptPrograms = 2

// removeOldPrograms deletes the earlier versions of the program that no container is likely to mount again. It keeps
// those that the text wanted names.
func removeOldPrograms(root *os.Root, dir, wanted string) error {
	entries, err := fs.ReadDir(root.FS(), dir)
	if err != nil {
		return err
	}
	var earlier []fs.FileInfo
	for _, entry := range entries {
		isProgram := regexp.MustCompile(`^` + swap.ProgramFile + `-[0-9a-f]{8}$`).MatchString(entry.Name())
		if !isProgram || !entry.Type().IsRegular() || strings.Contains(wanted, entry.Name()) {
			continue
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		earlier = append(earlier, info)
	}
	slices.SortFunc(earlier, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for _, info := range earlier[min(keptPrograms, len(earlier)):] {
		name := path.Join(dir, info.Name())
		if !isRunning(root, name) {
			err = errors.Join(err, root.Remove(name))
		}
	}
	return err
}

// isRunning asks the kernel, which lets nobody open a file for writing while a process of any container executes it.
func isRunning(root *os.Root, name string) bool {
	f, err := root.OpenFile(name, os.O_WRONLY, 0)
	if err == nil {
		_ = f.Close() // nothing was written
	}
	return errors.Is(err, syscall.ETXTBSY)
}
