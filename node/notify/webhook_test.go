// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func mustWebhook(t *testing.T, address string) *Webhook {
	t.Helper()
	w, err := NewWebhook(address)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func TestRequest(t *testing.T) {
	seen := make(chan string, 1)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		user, password, _ := r.BasicAuth()
		seen <- strings.Join([]string{r.Method, r.RequestURI, user, password, r.Header.Get("Content-Type"), r.Header.Get("X-Message"), string(body)}, " ")
		w.WriteHeader(http.StatusNoContent)
	}))
	defer server.Close()
	m := Message{Text: "hi", Event: Failover, ID: "i", Cluster: "c", Node: "pg1", Time: time.Unix(0, 0).UTC(), Primary: "pg2", Epoch: 7}
	const body = `{"text":"hi","event":"failover","id":"i","cluster":"c","node":"pg1","time":"1970-01-01T00:00:00Z","primary":"pg2","epoch":7,"content":"hi"}`
	for path, template := range map[string]string{"/T0ken?a=b": "{{.text}}", "/T0ken?tpl=1&m={{.event}}": ""} {
		w := mustWebhook(t, "https://me:p%40ss@"+server.Listener.Addr().String()+path)
		if err := w.send(t.Context(), m); err == nil || !strings.Contains(err.Error(), "unknown authority") || strings.Contains(err.Error(), "T0ken") {
			t.Fatalf("with an untrusted certificate: %v", err)
		}
		roots := x509.NewCertPool()
		roots.AddCert(server.Certificate())
		w.tls = func() *tls.Config { return &tls.Config{RootCAs: roots} }
		if err := w.send(t.Context(), m); err != nil {
			t.Fatal(err)
		}
		if got, want := <-seen, "POST "+path+" me p@ss application/json "+template+" "+body; got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

// TestFailures: each failure is named, without the URL, even if the server repeats it.
func TestFailures(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a redirect was followed") }))
	defer other.Close()
	raw := func(text string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			conn, _, _ := http.NewResponseController(w).Hijack()
			_, _ = io.WriteString(conn, text)
			conn.Close()
		}
	}
	for _, c := range []struct {
		want    string
		handler http.Handler
		wait    time.Duration
	}{
		{"redirects are not followed", http.RedirectHandler(other.URL+"/T0ken", http.StatusTemporaryRedirect), 0},
		{"HTTP 404 Not Found: check", raw("HTTP/1.1 404 T0ken\r\n\r\nT0ken"), 0},
		{"HTTP 429", raw("HTTP/1.1 429 x\r\nRetry-After: 40\r\n\r\n"), 40 * time.Second},
		{"does not speak http", raw("POST /T0ken HTTP/1.1\r\n\r\n"), 0},
		{"no response within", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
		}), 0},
		{"connection refused", nil, 0},
	} {
		server := httptest.NewServer(c.handler)
		w := mustWebhook(t, "http://u:T0ken@"+server.Listener.Addr().String()+"/T0ken")
		if c.handler == nil {
			server.Close()
		}
		if strings.HasPrefix(c.want, "no response") {
			w.timeout = 50 * time.Millisecond
		}
		err := w.send(t.Context(), Message{})
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "T0ken") {
			t.Errorf("got %v, want %s", err, c.want)
		}
		if e, ok := errors.AsType[*statusError](err); ok && e.retryAfter != c.wait {
			t.Errorf("%s: retry after %s", c.want, e.retryAfter)
		}
		server.Close()
	}
}
