// SPDX-License-Identifier: Apache-2.0

package cluster

// Blocks are data blocks of one database.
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
