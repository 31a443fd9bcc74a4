// SPDX-License-Identifier: Apache-2.0

package api

import (
	"crypto/sha256"
	"crypto/subtle"
	"net/http"
	"strings"
)

// Anyone who reaches the HTTP port may read the health checks and the public status. Commands, the key-value store and
// whatever may hold a secret need the token PGQUORUM_API_TOKEN, over TLS. Without that variable they are off.

// sentToken returns the bearer token, or the basic authentication password, which Patroni's clients send.
func sentToken(r *http.Request) string {
	if _, password, ok := r.BasicAuth(); ok {
		return password
	}
	given, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	return given
}

// hasToken reports whether a request carries the API token. It compares hashes in constant time, so that not even the
// token's length leaks.
func (f *httpHandler) hasToken(r *http.Request) bool {
	given := sha256.Sum256([]byte(sentToken(r)))
	is := func(token string) bool {
		want := sha256.Sum256([]byte(token))
		return token != "" && subtle.ConstantTimeCompare(given[:], want[:]) == 1
	}
	token, verbatim := f.tokens()
	return is(token) || is(verbatim)
}

// tokens returns the token without stray quotes or white space, and as the user wrote it, if that differs. Clients may
// send either.
func (f *httpHandler) tokens() (token, verbatim string) {
	if f.opt.Tokens != nil {
		return f.opt.Tokens()
	}
	return f.opt.Token, f.opt.VerbatimToken
}

// tokenLeakedMessage is the response to any request that has the right token but no TLS.
const tokenLeakedMessage = "the token came without TLS, so others may have read it: use https, and change PGQUORUM_API_TOKEN on all nodes"

// authorize returns the HTTP status and reason if a request may not run commands or use the store, and otherwise zero.
func (f *httpHandler) authorize(r *http.Request) (code int, why string) {
	switch token, _ := f.tokens(); {
	case token == "":
		return http.StatusForbidden, "commands and the store are disabled on this port, because PGQUORUM_API_TOKEN is not set"
	// A browser would add the credentials for any page (CSRF).
	case r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "":
		return http.StatusForbidden, "requests from web pages are not allowed"
	case r.TLS == nil:
		return http.StatusForbidden, "this needs TLS: use https"
	case !f.hasToken(r):
		return http.StatusUnauthorized, "this needs the header Authorization: Bearer, with the value of PGQUORUM_API_TOKEN"
	}
	return 0, ""
}
