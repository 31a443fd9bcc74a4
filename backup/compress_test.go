// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"crypto/rand"
	"encoding/hex"
	"io"
	"strings"
	"testing"
)

// TestHashesAreCompressed: hexadecimal digits hold four bits each, although nothing in them repeats.
func TestHashesAreCompressed(t *testing.T) {
	raw := make([]byte, 1<<20)
	_, _ = rand.Read(raw)
	n, err := io.Copy(io.Discard, compress(strings.NewReader(hex.EncodeToString(raw))))
	if err != nil || n > int64(len(raw))*11/10 {
		t.Errorf("%d digits take %d bytes: %v", 2*len(raw), n, err)
	}
}
