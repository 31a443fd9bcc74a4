// SPDX-License-Identifier: Apache-2.0

package bounded

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// ErrTooLarge means that the input goes on beyond its limit.
var ErrTooLarge = errors.New("it is too large")

// ReadAll reads up to limit bytes, and fails if there are more.
func ReadAll(r io.Reader, limit int64) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, limit+1))
	if int64(len(text)) > limit {
		return nil, fmt.Errorf("%w: the limit is %s", ErrTooLarge, bytesize.Format(limit))
	}
	return text, err
}

// MaxSettingFile is far more than any password, key or list needs.
const MaxSettingFile = 1 << 20

// ReadSettingFile reads the file that a variable names. A wrong path may be that of a dump, or of a device.
func ReadSettingFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	text, err := ReadAll(f, MaxSettingFile)
	if errors.Is(err, ErrTooLarge) {
		err = &fs.PathError{Op: "read", Path: path, Err: err}
	}
	return text, err
}
