// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"testing"
	"testing/iotest"
)

func TestReadAhead(t *testing.T) {
	text := make([]byte, 3*readAheadChunks*readAheadChunkSize+17)
	rand.NewChaCha8([32]byte{}).Read(text)
	broken := errors.New("broken")
	for name, c := range map[string]struct {
		from io.Reader
		want error
	}{
		"whole":                      {bytes.NewReader(text), nil},
		"short reads":                {iotest.HalfReader(bytes.NewReader(text)), nil},
		"an error with the last":     {iotest.DataErrReader(io.MultiReader(bytes.NewReader(text), iotest.ErrReader(broken))), broken},
		"a stream that is cut short": {io.MultiReader(bytes.NewReader(text), iotest.ErrReader(io.ErrUnexpectedEOF)), io.ErrUnexpectedEOF},
	} {
		r := newReadAhead(c.from)
		if got, err := io.ReadAll(r); !bytes.Equal(got, text) || !errors.Is(err, c.want) {
			t.Errorf("%s: %d bytes, %v", name, len(got), err)
		}
		r.Close()
	}
	source := bytes.NewReader(text)
	r := newReadAhead(source)
	r.Read(make([]byte, 1))
	if r.Close(); source.Len() < len(text)-readAheadChunks*readAheadChunkSize {
		t.Errorf("after one byte, only %d of %d are left unread", source.Len(), len(text))
	}
}
