// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package tablespace

import (
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Deprecated: Use [Manager].
type Keeper = Manager

// Deprecated: Use [Manager.PrepareReplay].
func (k *Manager) Fit(created []wal.Tablespace, standby bool) error {
	return k.PrepareReplay(created, standby)
}

// Deprecated: Use [Manager.Inspect].
func (k *Manager) Look() (Inspection, error) { return k.Inspect() }

// Deprecated: Use [Manager.CreateCloneDir].
func (k *Manager) Place(oid uint32, source string) (string, error) {
	return k.CreateCloneDir(oid, source)
}

// Deprecated: Use [Manager.ReclaimAfterRewind].
func (k *Manager) Rewound() error { return k.ReclaimAfterRewind() }

// Deprecated: Use [Inspection].
type Seen = Inspection
