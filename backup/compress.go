// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"io"

	"github.com/klauspost/compress/zstd"
)

// compress returns the compressed content of r. Closing the result stops reading r.
func compress(r io.Reader) io.ReadCloser {
	out, in := io.Pipe()
	go func() {
		z, err := newEncoder(in)
		if err == nil {
			_, err = io.Copy(z, r)
			err = errors.Join(err, z.Close())
		}
		_ = in.CloseWithError(err)
	}()
	return out
}

// newEncoder returns an encoder that uses little memory: this process shares the machine with a database.
func newEncoder(w io.Writer) (*zstd.Encoder, error) {
	return zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true),
		zstd.WithWindowSize(1<<20), zstd.WithEncoderLevel(zstd.SpeedFastest))
}

// decompressor reads a compressed object.
type decompressor struct {
	*zstd.Decoder
	from io.Closer
}

func (u decompressor) Close() error {
	u.Decoder.Close()
	return u.from.Close()
}

func decompress(r io.ReadCloser) (io.ReadCloser, error) {
	z, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true))
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return decompressor{z, r}, nil
}

// openCompressed opens an object and decompresses it.
func (repo *Repository) openCompressed(ctx context.Context, key string) (io.ReadCloser, error) {
	r, _, err := repo.bucket.Get(ctx, key)
	if err != nil {
		return nil, err
	}
	return decompress(r)
}
