// SPDX-License-Identifier: Apache-2.0

package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestPage: a browser gets the page where load balancers and scripts get the health check.
func TestPage(t *testing.T) {
	h := NewHTTP(Options{Node: &fakeNode{view: onPrimary()}})
	for accept, want := range map[string]string{"": "application/json", "*/*": "application/json", "text/html,application/xhtml+xml,*/*;q=0.8": "text/html; charset=utf-8"} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		r.Header.Set("Accept", accept)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if got := w.Header().Get("Content-Type"); got != want || w.Code != http.StatusOK {
			t.Errorf("a client that accepts %q gets %s with code %d", accept, got, w.Code)
		}
	}
	if text := string(page); strings.Contains(text, "http") || strings.Contains(text, "innerHTML") {
		t.Error("the page loads something from elsewhere, or takes a node's strings for HTML")
	}
}
