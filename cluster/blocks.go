// SPDX-License-Identifier: Apache-2.0

package cluster

// Blocks are data blocks of one database. Before a switchover, the primary sends its successor those that it has in
// shared buffers, so that the successor does not begin with a cold cache (PROTOCOL 10.1.a). Database is an OID.
type Blocks struct {
	Database uint32       `json:"database"`
	Ranges   []BlockRange `json:"ranges"`
}

// BlockRange is a run of blocks in one fork of a relation.
type BlockRange struct {
	Tablespace uint32 `json:"tablespace"`
	Filenode   uint32 `json:"filenode"`
	Fork       uint32 `json:"fork"`
	First      uint32 `json:"first"`
	Last       uint32 `json:"last"`
}
