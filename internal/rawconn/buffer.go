// SPDX-License-Identifier: Apache-2.0

package rawconn

import "sync"

// BufferSize is the size of a Buffer.
const BufferSize = 32 << 10

// Buffer is held only while data is in flight, so that an idle connection has none.
type Buffer [BufferSize]byte

var buffers = sync.Pool{New: func() any { return new(Buffer) }}

// GetBuffer borrows a buffer, with arbitrary contents.
func GetBuffer() *Buffer { return buffers.Get().(*Buffer) }

// Release gives the buffer back. It must not be used afterwards.
func (b *Buffer) Release() { buffers.Put(b) }

// gatherBuffer has room for a Buffer in TLS records.
type gatherBuffer [2 * BufferSize]byte

var gatherBuffers = sync.Pool{New: func() any { return new(gatherBuffer) }}
