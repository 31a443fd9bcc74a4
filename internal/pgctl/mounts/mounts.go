// SPDX-License-Identifier: Apache-2.0

package mounts

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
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
	return parse(string(text), resolved), nil
}

// escapes are those that the kernel uses in mountinfo.
var escapes = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

func parse(mountinfo, dir string) (names []string) {
	const mountPoint = 4
	for line := range strings.Lines(mountinfo) {
		if f := strings.Split(line, " "); len(f) > mountPoint {
			if name, ok := strings.CutPrefix(escapes.Replace(f[mountPoint]), dir+"/"); ok {
				names = append(names, name)
			}
		}
	}
	return names
}
