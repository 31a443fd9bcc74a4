// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"crypto/tls"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

const apiToken = "0123456789abcdefghijklmnopqrstuv"

// TestAuthorization: commands require TLS and the token, and must not come from a browser.
func TestAuthorization(t *testing.T) {
	requested := 0
	node := &fakeNode{view: onPrimary(), request: func(context.Context, cluster.Request) (cluster.Response, error) {
		requested++
		return cluster.Response{OK: true}, nil
	}}
	node.view.Local.Said = "hunter2"
	bearer := http.Header{"Authorization": {"Bearer " + apiToken}}
	with := func(key, value string) http.Header {
		h := maps.Clone(bearer)
		h[key] = []string{value}
		return h
	}
	for _, c := range []struct {
		name     string
		token    string
		tls      bool
		header   http.Header
		code     int
		wantText string
		reads    bool // what only operators may read
	}{
		{"with the token", apiToken, true, bearer, 200, "", true},
		{"as a Patroni client", apiToken, true, http.Header{"Authorization": {"Basic " + "YWRtaW46MDEyMzQ1Njc4OWFiY2RlZmdoaWprbG1ub3BxcnN0dXY="}}, 200, "", true},
		{"without a token", apiToken, true, nil, 401, "Authorization", false},
		{"with another token", apiToken, true, with("Authorization", "Bearer "+apiToken+"x"), 401, "Authorization", false},
		{"without TLS", apiToken, false, bearer, 403, "change PGQUORUM_API_TOKEN", false},
		{"without either", apiToken, false, nil, 403, "use https", false},
		{"from a page", apiToken, true, with("Origin", "https://pg1:8008"), 403, "web pages are not allowed", true},
		{"from a page of another kind", apiToken, true, with("Sec-Fetch-Site", "same-origin"), 403, "web pages are not allowed", true},
		{"where there is no token", "", true, nil, 403, "PGQUORUM_API_TOKEN is not set", false},
		{"where there is no token, with an empty one", "", true, http.Header{"Authorization": {"Bearer "}}, 403, "PGQUORUM_API_TOKEN is not set", false},
	} {
		h := NewHTTP(Options{Node: node, Token: c.token})
		call := func(method, path string) *httptest.ResponseRecorder {
			r := httptest.NewRequestWithContext(t.Context(), method, path, nil)
			if c.tls {
				r.TLS = &tls.ConnectionState{}
			}
			maps.Copy(r.Header, c.header)
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			return w
		}
		requested = 0
		if w := call(http.MethodPost, "/pause"); w.Code != c.code || !strings.Contains(w.Body.String(), c.wantText) || (requested == 1) != (c.code == 200) {
			t.Errorf("%s: code %d, %d orders: %s", c.name, w.Code, requested, w.Body)
		}
		if w := call(http.MethodGet, "/status"); strings.Contains(w.Body.String(), "hunter2") != c.reads {
			t.Errorf("%s: script output has the wrong visibility: %s", c.name, w.Body)
		}
	}
}

// TestTokenSpellings: a client that reads the same env file as the nodes sends the token with its quotes.
func TestTokenSpellings(t *testing.T) {
	for _, c := range []struct {
		verbatim, sent string
		known          bool
	}{{`"t"`, `"t"`, true}, {`"t"`, "t", true}, {`"t"`, "'t'", false}, {"", "", false}} {
		f := httpHandler{opt: Options{Token: "t", VerbatimToken: c.verbatim}}
		if got := f.hasToken(&http.Request{Header: http.Header{"Authorization": {"Bearer " + c.sent}}}); got != c.known {
			t.Errorf("%+v: %t", c, got)
		}
	}
}
