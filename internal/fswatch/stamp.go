// SPDX-License-Identifier: Apache-2.0

package fswatch

import (
	"os"
	"time"
)

// Stamp changes when a file is replaced or written.
type Stamp struct {
	Modified time.Time
	Size     int64
}

// StampOf is zero for a missing file.
func StampOf(path string) Stamp {
	info, err := os.Stat(path)
	if err != nil {
		return Stamp{}
	}
	return Stamp{info.ModTime(), info.Size()}
}
