// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"bytes"
	"slices"
	"testing"
)

// FuzzDropFinder: no record of an archive, which others may have written, crashes the search.
func FuzzDropFinder(f *testing.F) {
	class := []byte{0, 0, 0, 0, 5, 0, 0, 0, 0xEB, 4, 0, 0, 0, 0, 0, 0}
	ones := bytes.Repeat([]byte{0xFF}, 200)
	f.Add(byte(rmgrHeap), byte(infoUpdate), slices.Concat([]byte{0, 0x20, 186, 0}, class, []byte{blockDataShort, 14}, ones))
	f.Add(byte(rmgrHeap), byte(infoInsert), slices.Concat([]byte{0, blockHasImage, 0, 0, 200, 0, 0xFF, 0xFF, imageHasHole}, class, ones))
	f.Add(byte(rmgrTransaction), byte(infoHasXinfo), append([]byte{blockDataShort, 200}, ones...))
	for _, method := range []byte{imagePGLZ, imageLZ4, imageZstd} {
		f.Add(byte(rmgrHeap), byte(infoInsert), slices.Concat([]byte{0, blockHasImage, 0, 0, 200, 0, 0, 0, method}, class, ones))
	}
	f.Fuzz(func(t *testing.T, rmgr, info byte, body []byte) {
		if drop, _ := new(DropFinder).Read(Record{rmgr: rmgr, info: info, body: body, major: 18}); len(drop.Tables) > 0 || drop.Unnamed > len(body) {
			t.Errorf("a single record yields %+v", drop)
		}
	})
}
