// SPDX-License-Identifier: Apache-2.0

package bounded

import (
	"bytes"
	"errors"
	"io/fs"
	"path/filepath"
	"testing"
)

func TestReadAll(t *testing.T) {
	const limit = 1 << 20
	if text, err := ReadAll(bytes.NewReader(make([]byte, limit)), limit); err != nil || len(text) != limit {
		t.Errorf("at the limit: %d bytes, %v", len(text), err)
	}
	if text, err := ReadAll(bytes.NewReader(make([]byte, limit+1)), limit); !errors.Is(err, ErrTooLarge) || text != nil {
		t.Errorf("beyond the limit: %d bytes, %v", len(text), err)
	}
}

func TestReadSettingFile(t *testing.T) {
	if _, err := ReadSettingFile("/dev/zero"); err == nil || err.Error() != "read /dev/zero: it is too large: the limit is 1 MB" {
		t.Errorf("an endless file: %v", err)
	}
	if _, err := ReadSettingFile(filepath.Join(t.TempDir(), "absent")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
}
