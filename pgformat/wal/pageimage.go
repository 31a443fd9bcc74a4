// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"sync"

	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// The WAL has a full image of each page that changes for the first time after a checkpoint. The image leaves out the
// hole, the unused space in the middle of the page, and may be compressed. This file restores the page, so that rows of
// the catalogs can be read from the WAL without a server.
//
// A value of type fields is read from the front: number and take consume bytes, and from returns what follows an
// offset.

// The flags for wal_compression in the header of a full-page image.
const (
	imageCompressed = 0x02 // up to PostgreSQL 14, which has only pglz
	imagePGLZ       = 0x04
	imageLZ4        = 0x08
	imageZstd       = 0x10
)

var zstdPages = sync.OnceValue(func() *zstd.Decoder {
	d, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true)) // only bad options fail
	return d
})

// fullPage returns the page of a block's image. The record's checksum was right, so a malformed one may yield anything.
func (b blockRef) fullPage() fields {
	image := make(fields, pageSize)
	switch b.compression {
	case imagePGLZ:
		image = expandPGLZ(b.image, image[:0])
	case imageLZ4:
		n, _ := lz4.UncompressBlock(b.image, image)
		image = image[:n]
	case imageZstd:
		image, _ = zstdPages().DecodeAll(b.image, image[:0])
	default:
		image = b.image
	}
	page := make(fields, pageSize) // b.hole is the offset of the hole, and what follows it goes to the end of the page
	copy(page, image.take(b.hole))
	copy(*page.from(pageSize - len(image)), image)
	return page
}

// expandPGLZ fills the capacity of out. Each bit of a control byte announces a literal byte, or a repetition of earlier output:
// that has 12 bits of distance and 4 of length, whose highest value is continued in a third byte.
func expandPGLZ(in, out fields) fields {
	for item, control := 0, 0; len(in) > 0 && len(out) < cap(out); item++ {
		if item%8 == 0 {
			control = in.number(1)
		}
		if control>>(item%8)&1 == 0 {
			out = append(out, in.take(1)...)
			continue
		}
		first := in.number(1)
		distance, length := first>>4<<8|in.number(1), first&0x0F+3
		if first&0x0F == 0x0F {
			length += in.number(1)
		}
		if distance == 0 || distance > len(out) {
			return nil
		}
		for range min(length, cap(out)-len(out)) {
			out = append(out, out[len(out)-distance])
		}
	}
	return out
}
