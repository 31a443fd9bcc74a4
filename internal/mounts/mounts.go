// SPDX-License-Identifier: Apache-2.0

package mounts

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// Below lists the mount points inside a directory, relative to it. A missing directory has none.
//
// Device numbers cannot tell: a bind mount often comes from the file system that holds the volume.
func Below(dir string) ([]string, error) {
	resolved, err := filepath.EvalSymlinks(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var text []byte
	if err == nil {
		text, err = os.ReadFile("/proc/self/mountinfo")
	}
	if err != nil {
		return nil, fmt.Errorf("list the mounts in %s: %w", dir, err)
	}
	return pointsBelow(string(text), resolved), nil
}

// Parse parses the contents of /proc/self/mountinfo. It skips malformed lines: the library rejects a whole file for one
// of them, and an unrelated mount must not keep a node from starting.
func Parse(table string) []*mountinfo.Info {
	var all []*mountinfo.Info
	for line := range strings.Lines(table) {
		// The library cannot read longer lines. Only the last field, the options of an overlay, grows that long.
		line = line[:min(len(line), bufio.MaxScanTokenSize-1)]
		if parsed, err := mountinfo.GetMountsFromReader(strings.NewReader(line), nil); err == nil {
			all = append(all, parsed...)
		}
	}
	return all
}

func pointsBelow(table, dir string) (names []string) {
	for _, m := range Parse(table) {
		if name, ok := strings.CutPrefix(m.Mountpoint, dir+"/"); ok {
			names = append(names, name)
		}
	}
	return names
}
