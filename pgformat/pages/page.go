// SPDX-License-Identifier: Apache-2.0

package pages

import "encoding/binary"

// PostgreSQL notices a corrupt page only when a query reads it. To find one earlier, this file repeats its checks on
// the bytes of a page: those of the header in bufpage.c, and the data checksum of checksum_impl.h, from which the
// constants are taken. The results must agree with PostgreSQL's exactly.

// Size is the block size of every packaged Postgres.
const Size = 8192

// Offsets in a page's header.
const (
	atChecksum = 8
	atFlags    = 10
	atLower    = 12
	atUpper    = 14
	atSpecial  = 16
	atLayout   = 18 // the size of the page, plus the version of its layout
	headerSize = 24
)

const knownFlags = 7

type page = [Size]byte

var zeroPage page

// valid makes the checks of Postgres' buffer manager, and no others. BASE_BACKUP and pg_checksums make fewer.
func valid(p *page, block uint32, checksums bool) bool {
	field := func(at int) uint16 { return binary.LittleEndian.Uint16(p[at:]) }
	lower, upper, special := field(atLower), field(atUpper), field(atSpecial)
	if upper == 0 { // a page that was never initialized has no checksum, and must be all zeros
		return *p == zeroPage
	}
	sane := field(atFlags) <= knownFlags && lower <= upper && upper <= special && special <= Size && special%8 == 0
	return sane && (!checksums || field(atChecksum) == checksum(p, block))
}

// plain reports whether a page is new, or has a valid header in the one layout that Postgres writes. Postgres does not
// check the layout when it reads a page.
func plain(p *page) bool {
	const layoutVersion = 4
	le := binary.LittleEndian
	inLayout := le.Uint16(p[atLayout:]) == Size|layoutVersion && le.Uint16(p[atLower:]) >= headerSize
	return (inLayout && valid(p, 0, false)) || *p == zeroPage
}

// The checksum takes a page as rows of 32 words, and hashes each column from its own seed.
const rowBytes = 4 * len(seeds)

var seeds = [32]uint32{
	0x5B1F36E9, 0xB8525960, 0x02AB50AA, 0x1DE66D2A, 0x79FF467A, 0x9BB9F8A3, 0x217E7CD2, 0x83E13D2C,
	0xF8D4474F, 0xE39EB970, 0x42C6AE16, 0x993216FA, 0x7B093B5D, 0x98DAFF3C, 0xF718902A, 0x0B1C9CDB,
	0xE58F764B, 0x187636BC, 0x5D7B3BB1, 0xE73DE7DE, 0x92BEC979, 0xCCA6C0B2, 0x304A0979, 0x85AA43D4,
	0x783125BB, 0x6CA8EAA2, 0xE407EAC6, 0x4B5CFC3E, 0x9FBF8C76, 0x15CA20BE, 0xF2CA9FD3, 0x959BD756,
}

func mix(x uint32) uint32 { return x*16777619 ^ x>>17 }

func checksum(p *page, block uint32) uint16 {
	le, sums := binary.LittleEndian, seeds
	sums[atChecksum/4] ^= uint32(le.Uint16(p[atChecksum:])) // cancels the stored checksum, which counts as zero
	for column := 0; column < len(sums); column += 4 {      // as many as stay in registers
		a, b, c, d := sums[column], sums[column+1], sums[column+2], sums[column+3]
		for at := uint(4 * column); at <= Size-16; at += uint(rowBytes) {
			w := (*[16]byte)(p[at:])
			a, b, c, d = mix(a^le.Uint32(w[0:])), mix(b^le.Uint32(w[4:])), mix(c^le.Uint32(w[8:])), mix(d^le.Uint32(w[12:]))
		}
		// Two rounds of zeros end each column. The block number is part of the sum, so that a misplaced page fails.
		block ^= mix(mix(a)) ^ mix(mix(b)) ^ mix(mix(c)) ^ mix(mix(d))
	}
	return uint16(block%65535 + 1)
}
