// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"errors"
	"net/url"
	"reflect"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/store"
)

// The SQL functions of the cluster's key-value store, which is in the raft log and not in Postgres. Their arguments
// come by position, and optional ones may be absent:
//
//	store_get(key, linearizable)    store_list(prefix, linearizable)
//	store_delete(key, if_version)   store_put(key, value, if_version, ttl)

// entryRow is a result row for one key.
type entryRow struct {
	Key     string  `json:"key"`
	Value   *string `json:"value"` // never nil: an empty string is not NULL
	Version uint64  `json:"version"`
	TTLMS   *int64  `json:"ttl_ms"`
}

// versionRow is the result row of a put or delete.
type versionRow struct {
	Version uint64 `json:"version"`
}

// storeFunction completes the function of a store command. As usual in SQL, a missing key or version mismatch yields no
// row, not an error.
func storeFunction(op cluster.Op, f function) function {
	f.needsUTF8, f.columns = true, columns(reflect.TypeFor[entryRow]())
	switch op {
	case "store get":
		f.columns = f.columns[1:]
		f.rows = storeReader(func(d *store.Service, key string) ([]store.Entry, error) {
			e, err := d.Get(key)
			return []store.Entry{e}, err
		})
	case "store list":
		f.rows = storeReader(func(d *store.Service, prefix string) ([]store.Entry, error) { return d.List(prefix), nil })
	case "store delete":
		f.columns = columns(reflect.TypeFor[versionRow]())
		f.rows = func(s *Server, _ string, v []value) (any, error) {
			return writeStore(s, cluster.StoreCommand{Key: v[0].orEmpty(), Delete: true}, v[1:])
		}
	case "store put":
		f.columns = columns(reflect.TypeFor[versionRow]())
		f.rows = func(s *Server, _ string, v []value) (any, error) {
			if v[1].null {
				return nil, errors.New("a value may be empty, but not null")
			}
			return writeStore(s, cluster.StoreCommand{Key: v[0].orEmpty(), Value: v[1].text}, v[2:])
		}
	default: // store watch never returns, so it has no function
	}
	return f
}

func (v value) orEmpty() string {
	if v.null {
		return ""
	}
	return v.text
}

// storeReader turns a store read into a function's rows.
func storeReader(read func(d *store.Service, text string) ([]store.Entry, error)) func(*Server, string, []value) (any, error) {
	return func(s *Server, _ string, v []value) (any, error) {
		if len(v) > 1 && v[1].isTrue() {
			if err := s.opt.Store.ReadBarrier(s.ctx); err != nil {
				return nil, err
			}
		}
		text := ""
		if len(v) > 0 {
			text = v[0].orEmpty()
		}
		found, err := read(s.opt.Store, text)
		out := []entryRow{}
		for _, e := range found {
			row := entryRow{Key: e.Key, Value: &e.Value, Version: e.Version}
			if e.TTLMS != 0 {
				row.TTLMS = &e.TTLMS
			}
			out = append(out, row)
		}
		return emptyOnVersionMismatch(out, err)
	}
}

// writeStore executes a put or delete with the statement's conditions.
func writeStore(s *Server, c cluster.StoreCommand, conditions []value) (any, error) {
	q := url.Values{}
	// Only the default, -1, means "any version". NULL is an error, so that a client that has lost the version of its
	// lock cannot overwrite another's.
	if len(conditions) > 0 && conditions[0].text != command.IfVersion.SQLDefault {
		q.Set("if_version", conditions[0].text)
	}
	if len(conditions) > 1 && !conditions[1].null {
		q.Set("ttl", conditions[1].text)
	}
	if err := api.ParseStoreConditions(&c, q); err != nil {
		return nil, err
	}
	e, err := s.opt.Store.Do(s.ctx, c)
	return emptyOnVersionMismatch([]versionRow{{e.Version}}, err)
}

// emptyOnVersionMismatch returns no rows if the key is missing or has another version.
func emptyOnVersionMismatch[T any](rows []T, err error) (any, error) {
	if v := store.VersionError(0); errors.As(err, &v) {
		return []T{}, nil
	}
	return rows, err
}
