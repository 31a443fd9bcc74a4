// SPDX-License-Identifier: Apache-2.0

package api

import (
	"net/http"
	"testing"
)

// TestTokenSpellings: a client that reads the same env file as the nodes sends the token with its quotes.
func TestTokenSpellings(t *testing.T) {
	for _, c := range []struct {
		verbatim, sent string
		known          bool
	}{{`"t"`, `"t"`, true}, {`"t"`, "t", true}, {`"t"`, "'t'", false}, {"", "", false}} {
		f := front{opt: Options{Token: "t", VerbatimToken: c.verbatim}}
		if got := f.knows(&http.Request{Header: http.Header{"Authorization": {"Bearer " + c.sent}}}); got != c.known {
			t.Errorf("%+v: %t", c, got)
		}
	}
}
