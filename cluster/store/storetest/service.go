// SPDX-License-Identifier: Apache-2.0

package storetest

import (
	"sync/atomic"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/store"
)

// NewService returns the service of a single-node cluster. The first command has index 41.
func NewService() *store.Service {
	d := store.NewService(&store.Store{}, 1)
	var index atomic.Uint64
	index.Store(40)
	d.Closed = func() string { return "" }
	d.Propose = func(c cluster.StoreCommand) error {
		e, err := d.Apply(index.Add(1), c)
		d.Applied(c, e, err)
		return nil
	}
	return d
}
