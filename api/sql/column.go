// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"encoding/binary"
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// The SQL functions return the same structs that the API returns as JSON. This file derives a function's columns from
// such a struct by reflection, and encodes their values in the text or binary format of the PostgreSQL protocol.

// column maps a struct field to a result column. It has the field's JSON name, unless that is an SQL keyword.
type column struct {
	name, kind string
	field      int
}

// oids are the OIDs of the column types.
var oids = map[string]uint32{"text": 25, "boolean": 16, "bigint": 20, "timestamptz": 1184, "pg_lsn": 3220, "jsonb": 3802}

// columnTypeOverrides are the columns whose SQL type does not follow from their Go type.
var columnTypeOverrides = map[string]string{"lsn": "pg_lsn", "at": "timestamptz", "down": "timestamptz", "served": "timestamptz", "begun": "timestamptz", "scheduled_at": "timestamptz"}

// omittedFields have their own functions, are visible only on the local socket (api.Public), or are newer than the function.
// A new column takes the grants from a function when the extension is updated, and the update fails if a view uses it.
var omittedFields = []string{
	"members", "gateways", "changes", "history", "said", "differs", "not_copied", "advice", "cluster_name", "config", "restart", "scheduled_switchover", "switchover", "followers", "witnesses",
	"missed_rules", "problems", "redundancy", "redundancy_caveat", "disk_free_bytes", "joining", "lag_seconds", "scrub", "restore", "data_copy",
	"display_name", "planned", "risks", "last_backups", "unreachable_s", "link_refused", "progress", "task_note", "not_compared", "cause",
	"replace_command", "pasted", "stopped", "machine",
}

func columns(t reflect.Type) []column {
	var out []column
	for i := range t.NumField() {
		name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ",")
		if slices.Contains(omittedFields, name) {
			continue
		}
		f := t.Field(i).Type
		if f.Kind() == reflect.Pointer {
			f = f.Elem()
		}
		c := column{name, columnTypeOverrides[name], i}
		if c.kind == "" {
			switch f.Kind() {
			case reflect.String:
				c.kind = "text"
			case reflect.Bool:
				c.kind = "boolean"
			case reflect.Struct, reflect.Slice, reflect.Map:
				c.kind = "jsonb"
			default:
				c.kind = "bigint"
			}
		}
		if name == "primary" {
			c.name = "primary_node"
		}
		out = append(out, c)
	}
	return out
}

const timeLayout = "2006-01-02T15:04:05.000Z" // of the status document

// pgEpoch is the zero of Postgres timestamps.
var pgEpoch = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// value encodes the column of a row. It returns nil for NULL, which stands for whatever the status document omits.
func (c column) value(row reflect.Value, binaryFormat bool) []byte {
	v := row.Field(c.field)
	if v.Kind() == reflect.Pointer || v.Kind() == reflect.Slice || v.Kind() == reflect.Map || v.Kind() == reflect.String {
		if v.IsZero() {
			return nil
		}
	}
	if v.Kind() == reflect.Pointer {
		v = v.Elem()
	}
	be := binary.BigEndian
	switch c.kind {
	case "boolean":
		if binaryFormat {
			return []byte{map[bool]byte{true: 1}[v.Bool()]}
		}
		return []byte(strconv.FormatBool(v.Bool())[:1])
	case "bigint":
		var n uint64
		if v.CanInt() {
			n = uint64(v.Int())
		} else {
			n = v.Uint()
		}
		if binaryFormat {
			return be.AppendUint64(nil, n)
		}
		return strconv.AppendInt(nil, int64(n), 10)
	case "timestamptz":
		at, err := time.Parse(timeLayout, v.String())
		switch {
		case err != nil:
			return nil
		case binaryFormat:
			return be.AppendUint64(nil, uint64(at.Sub(pgEpoch).Microseconds()))
		}
		return at.AppendFormat(nil, "2006-01-02 15:04:05.000-07")
	case "pg_lsn":
		if lsn, err := cluster.ParseLSN(v.String()); binaryFormat && err == nil {
			return be.AppendUint64(nil, uint64(lsn))
		}
	case "jsonb":
		text, err := json.Marshal(v.Interface())
		if err != nil {
			return nil
		}
		if binaryFormat {
			return append([]byte{1}, text...) // the version of jsonb's binary format comes first
		}
		return text
	}
	return []byte(v.String())
}
