// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package discarded

import (
	"github.com/pgquorum/pgquorum/cluster"
)

// Deprecated: Use [Counter].
type Count = Counter

// Deprecated: Use [Counter.AddLine].
func (c *Counter) Line(line string) { c.AddLine(line) }

// Deprecated: Use [Counter.ReadTables].
func (c *Counter) Names(db uint32, database string, dir string, into *Summary) error {
	return c.ReadTables(db, database, dir, into)
}

// Deprecated: Use [Counter.Summarize].
func (c *Counter) Sum(into *Summary) { c.Summarize(into) }

// Deprecated: Use [DatabaseNamesSQL].
func Databases(dir string) string { return DatabaseNamesSQL(dir) }

// Deprecated: Use [RemoveDatabaseNames].
func ForgetDatabases(dir string) { RemoveDatabaseNames(dir) }

// Deprecated: Use [NewCounter].
func NewCount(fork cluster.LSN) *Counter { return NewCounter(fork) }
