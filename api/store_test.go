// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/store"
	"github.com/pgquorum/pgquorum/cluster/store/storetest"
)

// storePaths describes the store for docs/reference/openapi.json. The form of an answer depends on what was asked for.
func (m schemaBuilder) storePaths(t *testing.T) object {
	given := map[string]string{
		"key": "The key.", "prefix": "List all keys with this prefix.", "watch": "Stream one object for each change. A deleted key has version 0.",
		"linearizable": "Read the cluster's current state, not this node's possibly stale copy.", "if_version": "Only if the key has this version; 0: only if it does not exist.", "ttl": "Delete the key after this time, such as 30s.",
	}
	takes := map[string][]string{"GET": {"key", "prefix", "watch", "linearizable"}, "PUT": {"key", "if_version", "ttl"}, "DELETE": {"key", "if_version"}}
	page, err := os.ReadFile("../docs/reference/api.md")
	out, entry := object{}, m.schema(reflect.TypeFor[store.Entry]())
	for _, o := range command.StoreCommands() {
		method, _, ok := strings.Cut(o.Route, " /store?")
		if !ok || takes[method] == nil || !strings.Contains(string(page), "| `"+o.Route+"` | ") {
			t.Errorf("%s is at %s, which docs/reference/api.md or this test does not know (%v)", o.Op, o.Route, err)
			continue
		}
		parameters := []any{}
		for _, name := range takes[method] {
			parameters = append(parameters, object{"name": name, "in": "query", "required": name == "key" && method != "GET", "schema": object{"type": "string"}, "description": given[name]})
		}
		found := object{"oneOf": []any{entry, object{"type": "array", "items": entry}}}
		op := object{"security": []any{object{"token": []any{}}}, "parameters": parameters, "description": "See api.md#key-value-store."}
		if method != "GET" {
			found = entry
		}
		if method == "PUT" {
			op["requestBody"] = object{"content": object{"text/plain": object{"schema": object{"type": "string"}}}}
		}
		op["responses"] = m.answer(status.Outcome{})
		op["responses"].(object)["200"] = object{"description": "", "content": object{"application/json": object{"schema": found}}}
		out[strings.ToLower(method)] = op
	}
	return out
}

// TestStoreOverHTTP: the store requires the same authorization as commands. A watch outlives the usual timeouts.
func TestStoreOverHTTP(t *testing.T) {
	d := storetest.NewService()
	s := httptest.NewUnstartedServer(NewHTTP(Options{Node: &fakeNode{view: onPrimary()}, Token: apiToken, Store: d}))
	const limit = 300 * time.Millisecond
	s.Config.ReadTimeout, s.Config.WriteTimeout = limit, limit
	s.StartTLS()
	defer s.Close()
	call := func(ctx context.Context, line, body, token string) *http.Response {
		t.Helper()
		method, path, _ := strings.Cut(line, " ")
		r, err := http.NewRequestWithContext(ctx, method, s.URL+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", "Bearer "+token)
		res, err := s.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		return res
	}
	for _, x := range []struct {
		line, body string
		code       int
		says       string
	}{
		{"PUT /store?key=lock/a&if_version=0&ttl=30s", "pg1", 200, `{"key":"lock/a","value":"pg1","version":41,"ttl_ms":30000}`},
		{"PUT /store?key=lock/a&if_version=0", "pg2", 409, "the key has version 41"},
		{"PUT /store?key=lock/a&if_absent", "pg2", 400, "unknown parameter"},
		{"PUT /store?key=lock/a&if_version=0;ttl=30s", "pg2", 400, "semicolon"},
		{"PUT /store?key=lock/a&ttl=", "pg2", 400, "is not a time to live"},
		{"PUT /store?key=colour", "blue & green\n", 200, `"version":43`},
		{"PUT /store?key=large", strings.Repeat("x", store.MaxValue+1), 400, "at most 16384 bytes"},
		{"PUT /store", "x", 400, "a key has at least one character"},
		{"GET /store?key=colour&linearisable", "", 400, "unknown parameter"},
		{"GET /store?key=colour&linearizable", "", 200, `"value":"blue \u0026 green\n"`},
		{"GET /store?prefix=lock/", "", 200, `[{"key":"lock/a",`},
		{"DELETE /store?key=lock/a&if_version=40", "", 409, "the key has version 41"},
		{"DELETE /store?key=lock/a&if_version=41", "", 200, `"version":41`},
		{"GET /store?key=lock/a", "", 404, "there is no such key"},
		{"GET /store", "", 200, `[{"key":"colour",`},
	} {
		for _, token := range []string{"", apiToken} {
			res := call(t.Context(), x.line, x.body, token)
			b, err := io.ReadAll(res.Body)
			res.Body.Close()
			code, says := x.code, x.says
			if token == "" {
				code, says = 401, `"message":"this needs the header Authorization`
			}
			text := strings.NewReplacer("\n  ", "", "\n ", "", "\n}", "}", "\": ", "\":", "[{ ", "[{").Replace(string(b))
			if err != nil || res.StatusCode != code || !strings.Contains(text, says) {
				t.Errorf("%s with the token %q: code %d, want %d: %s, %v", x.line, token, res.StatusCode, code, text, err)
			}
		}
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	res := call(ctx, "GET /store?watch&prefix=colour", "", apiToken)
	defer res.Body.Close()
	in := json.NewDecoder(res.Body)
	for _, want := range []string{"blue & green\n", "red"} {
		var e store.Entry
		if err := in.Decode(&e); err != nil || e.Value != want {
			t.Fatalf("a watch tells of %+v, %v; want %q", e, err, want)
		}
		time.AfterFunc(2*limit, func() { _, _ = d.Do(ctx, cluster.StoreCommand{Key: "colour", Value: "red"}) })
	}
}
