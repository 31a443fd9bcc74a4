// SPDX-License-Identifier: Apache-2.0

package rewindrelay

import (
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
)

// Omit decides whether to hide a file of the source from pg_rewind, which then deletes it from its target instead of copying
// it. path is relative to the data directory.
type Omit func(path string, size int64) bool

// listsFiles recognizes the query with which pg_rewind lists the files of its source. If a later version words it
// differently, nothing is omitted.
func listsFiles(sql string) bool {
	return strings.HasPrefix(sql, "WITH RECURSIVE files (path, filename, size, isdir)")
}

// hides reports whether a message is the row of an omitted file. The columns begin with path, size and isdir.
func (omit Omit) hides(m pgproto3.BackendMessage) bool {
	row, isRow := m.(*pgproto3.DataRow)
	if omit == nil || !isRow || len(row.Values) < 3 || string(row.Values[2]) != "f" {
		return false
	}
	size, err := strconv.ParseInt(string(row.Values[1]), 10, 64)
	return err == nil && omit(string(row.Values[0]), size)
}
