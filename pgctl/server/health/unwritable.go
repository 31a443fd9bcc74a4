// SPDX-License-Identifier: Apache-2.0

package health

import (
	"errors"
	"io/fs"
	"syscall"

	"github.com/pgquorum/pgquorum/cluster"
)

// UnwritableTables finds a primary whose tables have become read-only, as when the kernel remounts a file system after an
// error. Postgres goes on running while it can write its WAL, but every session that opens a table's file gets an error.
var UnwritableTables = Check{
	Code: "tables_unwritable", Severity: cluster.SeverityCritical, OnPrimary: true,
	SQL: `SELECT pg_relation_filepath('pg_class')`,
	Judge: func(s Server, row []string) cluster.Problem {
		err := s.CheckWritable(row[0])
		isRefused := errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission)
		if !isRefused { // VACUUM FULL may just have replaced the file
			return cluster.Problem{}
		}
		return cluster.Problem{
			Summary: "clients cannot write, because Postgres cannot write the files of its tables: " + err.Error(),
			Remedy:  "Make its volume writable again, or run `pgquorum failover`",
		}
	},
}
