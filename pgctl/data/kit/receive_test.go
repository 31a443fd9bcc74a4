// SPDX-License-Identifier: Apache-2.0

package kit

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// copyOf is the binary COPY of one row.
func copyOf(fields ...string) *bytes.Reader {
	b := binary.BigEndian.AppendUint16(make([]byte, 19), uint16(len(fields)))
	for _, field := range fields {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(field))), field...)
	}
	return bytes.NewReader(append(b, 0xff, 0xff))
}

func TestReceiveStaysInside(t *testing.T) {
	state := t.TempDir()
	for _, name := range []string{"a/../outside", "a/../../outside", "../outside", "a/" + filepath.Join(state, "outside")} {
		err := Receive(t.Context(), state, 17, copyOf(Link+"/17/"+name, "x"))
		if left, _ := os.ReadDir(filepath.Join(state, Dir)); err == nil || len(left) > 0 || fsinfo.HasEntry(filepath.Join(state, "outside")) {
			t.Fatalf("%s: %v, and there are %v", name, err, left)
		}
	}
	err := Receive(t.Context(), state, 17, copyOf(Link+"/17/a/bin/postgres", "server"))
	if got, _ := os.ReadFile(filepath.Join(state, Dir, "17/a/bin/postgres")); err != nil || string(got) != "server" {
		t.Errorf("%q, %v", got, err)
	}
}
