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
	"github.com/pgquorum/pgquorum/store"
)

// store answers for the store on the network. What is in it belongs to applications, so those who read it must be known too.
func (f *front) store(w http.ResponseWriter, r *http.Request) {
	if code, why := f.stranger(r); code != 0 {
		writeJSON(w, code, status.Outcome{Message: why})
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(2 * writeTimeout)) // a put waits for its turn, and then for its outcome
	storeHandler(f.opt.Store).ServeHTTP(w, r)
}

// storeHandler answers for the store (PROTOCOL 18). Whoever may use it may read and change everything in it.
func storeHandler(d *store.Desk) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) { readStore(w, r, d) })
	change := func(w http.ResponseWriter, r *http.Request) {
		c, err := storeCommand(w, r)
		var e store.Entry
		if err == nil {
			e, err = d.Do(r.Context(), c)
		}
		storeAnswer(w, e, err)
	}
	mux.HandleFunc("PUT /", change)
	mux.HandleFunc("DELETE /", change)
	return mux
}

// parameters reads those of a request, and refuses any that is not known: a condition that is misspelt must not count as none.
func parameters(r *http.Request, known ...string) (url.Values, error) {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, store.InvalidError(err.Error())
	}
	for name := range q {
		if !slices.Contains(known, name) {
			return nil, store.InvalidError(fmt.Sprintf("%q is no parameter: there are %s", name, strings.Join(known, ", ")))
		}
	}
	return q, nil
}

func readStore(w http.ResponseWriter, r *http.Request, d *store.Desk) {
	q, err := parameters(r, "key", "prefix", "watch", "linearizable")
	if err == nil && q.Has("linearizable") {
		err = d.Current(r.Context())
	}
	switch {
	case err != nil:
		storeAnswer(w, nil, err)
	case q.Has("key"):
		e, err := d.Get(q.Get("key"))
		storeAnswer(w, e, err)
	case q.Has("watch"):
		flow, out := http.NewResponseController(w), json.NewEncoder(w)
		_ = flow.SetWriteDeadline(time.Time{})
		_ = flow.Flush() // the client knows that it is heard
		_ = d.Watch(r.Context(), q.Get("prefix"), func(e store.Entry) error {
			return errors.Join(out.Encode(e), flow.Flush())
		})
	default:
		storeAnswer(w, d.List(q.Get("prefix")), nil)
	}
}

// storeCommand reads a PUT or a DELETE.
func storeCommand(w http.ResponseWriter, r *http.Request) (cluster.StoreCommand, error) {
	q, err := parameters(r, "key", "if_version", "ttl")
	if err != nil {
		return cluster.StoreCommand{}, err
	}
	c := cluster.StoreCommand{Key: q.Get("key"), Delete: r.Method == http.MethodDelete}
	value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, store.MaxValue+1))
	c.Value = string(value)
	if c.Delete {
		c.Value = ""
	}
	if c.Key == "" { // in the log, that is a question
		return c, store.InvalidError("a key has at least one character")
	}
	var large *http.MaxBytesError
	if errors.As(err, &large) { // the desk says what is allowed
		err = nil
	}
	return c, errors.Join(err, Conditions(&c, q))
}

// Conditions reads which version a key must have for a command, and for how long it is to live. What is not there is no condition.
func Conditions(c *cluster.StoreCommand, q url.Values) error {
	if v := q.Get("if_version"); q.Has("if_version") { // a script that has lost its token sends an empty one
		n, err := strconv.ParseUint(v, 10, 64)
		if err != nil {
			return store.InvalidError(fmt.Sprintf("%q is no version", v))
		}
		c.If = &n
	}
	if v := q.Get("ttl"); q.Has("ttl") {
		ttl, err := time.ParseDuration(v)
		if err != nil || ttl < time.Millisecond {
			return store.InvalidError(fmt.Sprintf("%q is no time to live, such as 30s", v))
		}
		c.TTLMS = ttl.Milliseconds()
	}
	return nil
}

// storeAnswer writes what was found or done, or why there is nothing.
func storeAnswer(w http.ResponseWriter, found any, err error) {
	var v store.VersionError
	var invalid store.InvalidError
	code := http.StatusInternalServerError
	switch {
	case err == nil:
		writeJSON(w, http.StatusOK, found)
		return
	case errors.As(err, &v) && v == 0:
		code = http.StatusNotFound
	case errors.As(err, &v):
		code = http.StatusConflict
	case errors.As(err, &invalid):
		code = http.StatusBadRequest
	case errors.Is(err, store.ErrFull):
		code = http.StatusInsufficientStorage
	case errors.Is(err, store.ErrRefused):
		code = http.StatusServiceUnavailable
	case errors.Is(err, store.ErrDoubt):
		code = http.StatusGatewayTimeout
	}
	writeJSON(w, code, status.Outcome{Message: err.Error()})
}
