// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"bytes"
	"encoding/binary"
)

// Tablespace is what a CREATE TABLESPACE wrote into the log.
type Tablespace struct {
	OID  uint32
	Path string // empty: inside the data directory (allow_in_place_tablespaces)
}

// How a record's main data begins: blocks of other kinds may stand before it.
const (
	infoCreateTablespace = 0x00
	blockDataShort       = 255 // one byte of length
	blockDataLong        = 254 // four bytes
	blockOrigin          = 253 // two bytes
	blockTopXID          = 252 // four bytes
)

// createdTablespace decodes a record of the tablespace resource manager, and returns false unless it is a CREATE.
func createdTablespace(info byte, body []byte) (t Tablespace, ok bool) {
	data := mainData(body)
	if info&infoMask != infoCreateTablespace || len(data) < 4 {
		return t, false
	}
	path, _, ok := bytes.Cut(data[4:], []byte{0})
	return Tablespace{OID: binary.LittleEndian.Uint32(data), Path: string(path)}, ok
}

// mainData takes the headers off the body of a record that changes no page. It is empty for any other.
func mainData(body []byte) []byte {
	for len(body) > 0 {
		switch body[0] {
		case blockOrigin:
			body = body[min(3, len(body)):]
		case blockTopXID:
			body = body[min(5, len(body)):]
		case blockDataShort:
			return body[min(2, len(body)):]
		case blockDataLong:
			return body[min(5, len(body)):]
		default:
			return nil
		}
	}
	return nil
}
