// SPDX-License-Identifier: Apache-2.0

package warmup

import (
	"bufio"
	"fmt"
	"io"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// pg_prewarm lists the content of shared_buffers in autoprewarm.blocks, with one line for each block: database,
// tablespace, filenode, fork and block number. This file turns the primary's list into batches of ranges, which a
// standby then reads into its own cache.

// fork is a file of a relation.
type fork struct{ tablespace, filenode, number uint32 }

// cachedBlocks are those of one database.
type cachedBlocks map[fork][]uint32

// readBlocks parses autoprewarm.blocks. The result is keyed by the OID of the database.
func readBlocks(r io.Reader) (map[uint32]cachedBlocks, error) {
	all := map[uint32]cachedBlocks{}
	lines := bufio.NewScanner(r)
	lines.Scan() // the number of blocks
	for lines.Scan() {
		var n [5]uint32
		for i, rest := 0, lines.Text(); i < len(n); i++ {
			var field string
			field, rest, _ = strings.Cut(rest, ",")
			value, err := strconv.ParseUint(field, 10, 32)
			if err != nil {
				return nil, fmt.Errorf("%s has the line %q", blocksFile, lines.Text())
			}
			n[i] = uint32(value)
		}
		database, f := n[0], fork{n[1], n[2], n[3]}
		if all[database] == nil {
			all[database] = cachedBlocks{}
		}
		all[database][f] = append(all[database][f], n[4])
	}
	return all, lines.Err()
}

// A batch is small, because it travels on the connection that also renews the primary's lease, and because a slow disk
// has to read it within seconds.
const (
	batchRanges = 256
	batchBlocks = 8192
)

// batches joins neighbouring blocks into ranges.
func (c cachedBlocks) batches() iter.Seq[[]cluster.BlockRange] {
	return func(yield func([]cluster.BlockRange) bool) {
		var batch []cluster.BlockRange
		size := 0
		for f, blocks := range c {
			slices.Sort(blocks)
			for i, block := range blocks {
				if i > 0 && size > 0 && block == blocks[i-1]+1 {
					batch[len(batch)-1].Last = block
				} else {
					batch = append(batch, cluster.BlockRange{Tablespace: f.tablespace, Filenode: f.filenode, Fork: f.number, First: block, Last: block})
				}
				size++
				if size == batchBlocks || len(batch) == batchRanges {
					if !yield(batch) {
						return
					}
					batch, size = nil, 0
				}
			}
		}
		if size > 0 {
			yield(batch)
		}
	}
}
