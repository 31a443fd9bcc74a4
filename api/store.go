// SPDX-License-Identifier: Apache-2.0

package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/store"
)

// The cluster has a small key-value store in its raft log, for locks and flags that must work while Postgres is down.
// This is its HTTP interface, on the port and on the local socket. A read returns this node's copy, which may be stale,
// unless it asks for ?linearizable. A write may be conditional on the key's version, where 0 means that the key does
// not exist.

// serveStore serves the key-value store on the HTTP port. It holds application data, so reads need the token too.
func (f *httpHandler) serveStore(w http.ResponseWriter, r *http.Request) {
	if code, why := f.authorize(r); code != 0 {
		writeJSON(w, code, status.Outcome{Message: why})
		return
	}
	// A put waits for its turn, and then for its result.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(2 * writeTimeout))
	storeHandler(f.opt.Store).ServeHTTP(w, r)
}

// storeHandler serves the key-value store (PROTOCOL 18). Access is all or nothing.
func storeHandler(d *store.Service) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) { readStore(w, r, d) })
	change := func(w http.ResponseWriter, r *http.Request) {
		c, err := storeCommand(w, r)
		var e store.Entry
		if err == nil {
			e, err = d.Do(r.Context(), c)
		}
		writeStoreResult(w, e, err)
	}
	mux.HandleFunc("PUT /", change)
	mux.HandleFunc("DELETE /", change)
	return mux
}

// parseQuery parses the query string, and rejects unknown parameters: a misspelt condition must not be ignored.
func parseQuery(r *http.Request, known ...string) (url.Values, error) {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, store.InvalidError(err.Error())
	}
	for name := range q {
		if !slices.Contains(known, name) {
			return nil, store.InvalidError(fmt.Sprintf("unknown parameter %q: valid are %s", name, strings.Join(known, ", ")))
		}
	}
	return q, nil
}

func readStore(w http.ResponseWriter, r *http.Request, d *store.Service) {
	q, err := parseQuery(r, "key", "prefix", "watch", "linearizable")
	if err == nil && q.Has("linearizable") {
		err = d.ReadBarrier(r.Context())
	}
	switch {
	case err != nil:
		writeStoreResult(w, nil, err)
	case q.Has("key"):
		e, err := d.Get(q.Get("key"))
		writeStoreResult(w, e, err)
	case q.Has("watch"):
		flow, out := http.NewResponseController(w), json.NewEncoder(w)
		_ = flow.SetWriteDeadline(time.Time{})
		_ = flow.Flush() // confirm to the client that the watch has started
		_ = d.Watch(r.Context(), q.Get("prefix"), func(e store.Entry) error {
			return errors.Join(out.Encode(e), flow.Flush())
		})
	default:
		writeStoreResult(w, d.List(q.Get("prefix")), nil)
	}
}

// storeCommand parses a PUT or a DELETE.
func storeCommand(w http.ResponseWriter, r *http.Request) (cluster.StoreCommand, error) {
	q, err := parseQuery(r, "key", "if_version", "ttl")
	if err != nil {
		return cluster.StoreCommand{}, err
	}
	c := cluster.StoreCommand{Key: q.Get("key"), Delete: r.Method == http.MethodDelete}
	value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, store.MaxValue+1))
	c.Value = string(value)
	if c.Delete {
		c.Value = ""
	}
	if c.Key == "" { // in the raft log, an empty key marks a read
		return c, store.InvalidError("a key has at least one character")
	}
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok { // the store reports the limit
		err = nil
	}
	return c, errors.Join(err, ParseStoreConditions(&c, q))
}

// ParseStoreConditions parses the optional if_version and ttl parameters into c.
func ParseStoreConditions(c *cluster.StoreCommand, q url.Values) error {
	if q.Has("if_version") { // even if it is empty: a script with an unset variable must not write unconditionally
		v := q.Get("if_version")
		n, err := strconv.ParseUint(v, 10, 64)
		if err != nil {
			return store.InvalidError(fmt.Sprintf("%q is not a version number", v))
		}
		c.If = &n
	}
	if q.Has("ttl") {
		v := q.Get("ttl")
		ttl, err := time.ParseDuration(v)
		if err != nil || ttl < time.Millisecond {
			return store.InvalidError(fmt.Sprintf("%q is not a time to live, such as 30s", v))
		}
		c.TTLMS = ttl.Milliseconds()
	}
	return nil
}

// writeStoreResult writes the result of a store operation, or its error.
func writeStoreResult(w http.ResponseWriter, found any, err error) {
	var v store.VersionError
	var invalid store.InvalidError
	code := http.StatusInternalServerError
	switch {
	case err == nil:
		writeJSON(w, http.StatusOK, found)
		return
	case errors.As(err, &v) && v == 0: // v is the version that the key has
		code = http.StatusNotFound
	case errors.As(err, &v):
		code = http.StatusConflict
	case errors.As(err, &invalid):
		code = http.StatusBadRequest
	case errors.Is(err, store.ErrFull):
		code = http.StatusInsufficientStorage
	case errors.Is(err, store.ErrRefused):
		code = http.StatusServiceUnavailable
	case errors.Is(err, store.ErrInDoubt):
		code = http.StatusGatewayTimeout
	}
	writeJSON(w, code, status.Outcome{Message: err.Error()})
}
