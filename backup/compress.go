// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"io"
	"runtime"

	"github.com/klauspost/compress/zstd"
)

// compress returns the compressed content of r. Closing the result stops reading r.
func compress(r io.Reader) io.ReadCloser {
	out, in := io.Pipe()
	go func() {
		z, err := newEncoder(in, 1)
		if err == nil {
			_, err = io.Copy(z, r)
			err = errors.Join(err, z.Close())
		}
		_ = in.CloseWithError(err)
	}()
	return out
}

// maxEncoderThreads bounds the memory of a base backup, and leaves a large machine's CPUs to the database.
const maxEncoderThreads = 4

func newParallelEncoder(w io.Writer) (*zstd.Encoder, error) {
	return newEncoder(w, min(runtime.GOMAXPROCS(0), maxEncoderThreads))
}

// newEncoder returns an encoder that uses little memory: this process shares the machine with a database.
func newEncoder(w io.Writer, threads int) (*zstd.Encoder, error) {
	return zstd.NewWriter(w, zstd.WithEncoderConcurrency(threads), zstd.WithConcurrentBlocks(threads > 1),
		zstd.WithLowerEncoderMem(true), zstd.WithWindowSize(512<<10), zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithAllLitEntropyCompression(true)) // or text without repetitions, such as hashes, would stay as it is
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

// decoderBlocks is how many blocks of a base backup to read at once. The decoder's pipeline doubles its CPU time, which
// two CPUs do not make up for.
func decoderBlocks() int {
	if runtime.GOMAXPROCS(0) <= 2 {
		return 1
	}
	return 4
}

// decompress reads so many blocks at once. With more than one it reads r in the background.
func decompress(r io.ReadCloser, blocks int) (io.ReadCloser, error) {
	z, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(blocks), zstd.WithDecoderLowmem(blocks == 1))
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
	return decompress(r, 1)
}
