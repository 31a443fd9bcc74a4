// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

const sendTimeout = 10 * time.Second

// Webhook posts messages to a URL. The URL is a secret, and no error contains more of it than the host.
type Webhook struct {
	url     *url.URL
	timeout time.Duration
	tls     func() *tls.Config
}

// NewWebhook returns the webhook for an HTTP or HTTPS URL.
func NewWebhook(address string) (*Webhook, error) {
	u, err := url.Parse(address)
	if err != nil {
		return nil, errors.New("the webhook's URL is not valid")
	}
	return &Webhook{url: u, timeout: sendTimeout, tls: bucket.TLSConfig}, nil
}

// statusError is a response other than success. Its body and reason phrase are left out: they may repeat the URL.
type statusError struct {
	code       int
	variable   string
	retryAfter time.Duration
}

func (e *statusError) Error() string {
	text := fmt.Sprintf("HTTP %d %s", e.code, http.StatusText(e.code))
	switch e.code {
	case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		text += ": redirects are not followed, so set " + e.variable + " to the final URL"
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusGone:
		text += ": check " + e.variable
	}
	return text
}

// final reports whether the receiver rejects the message itself. Retrying it would only hold up the later ones.
func (e *statusError) final() bool {
	return e.code == http.StatusBadRequest || e.code == http.StatusRequestEntityTooLarge || e.code == http.StatusUnprocessableEntity
}

// send makes one attempt.
func (w *Webhook) send(ctx context.Context, m Message) error {
	ctx, cancel := context.WithTimeout(ctx, w.timeout)
	defer cancel()
	req, err := w.request(ctx, m)
	if err != nil {
		return err
	}
	return w.do(req, "PGQUORUM_NOTIFY")
}

// do sends a request. variable is where the URL comes from.
func (w *Webhook) do(req *http.Request, variable string) error {
	req.Header.Set("User-Agent", "pgquorum")
	if user := w.url.User; user != nil {
		password, _ := user.Password()
		req.SetBasicAuth(user.Username(), password)
	}
	// Messages are rare, so neither a connection nor the authorities' certificates are kept in memory.
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10}
	if w.url.Scheme == "https" {
		transport.TLSClientConfig, transport.TLSHandshakeTimeout = w.tls(), w.timeout
	}
	resp, err := transport.RoundTrip(req) // unlike http.Client, it follows no redirect
	if err != nil {
		return w.withoutURL(err)
	}
	_ = resp.Body.Close()
	if resp.StatusCode/100 == 2 {
		return nil
	}
	seconds, _ := strconv.ParseUint(resp.Header.Get("Retry-After"), 10, 16) // a date leaves the usual backoff
	return &statusError{code: resp.StatusCode, variable: variable, retryAfter: time.Duration(seconds) * time.Second}
}

func (w *Webhook) request(ctx context.Context, m Message) (*http.Request, error) {
	body, err := json.Marshal(struct {
		Message        // Slack and Mattermost show text,
		Content string `json:"content"` // and Discord this
	}{m, m.Text})
	if err != nil {
		return nil, fmt.Errorf("encode the message: %w", err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, w.url.String(), bytes.NewReader(body))
	if err != nil {
		return nil, errors.New("the webhook's URL is not valid")
	}
	req.Header.Set("Content-Type", "application/json")
	// ntfy shows the raw body unless it gets a template, which the URL may bring itself.
	if q := w.url.Query(); !q.Has("tpl") && !q.Has("template") {
		req.Header.Set("X-Template", "yes")
		req.Header.Set("X-Message", "{{.text}}")
	}
	return req, nil
}

// withoutURL passes on only those errors that are known to name no more than the host. Others quote what the server
// answered, which may be our own request.
func (w *Webhook) withoutURL(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("no response within %s", w.timeout)
	}
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("%w (SSL_CERT_FILE names a private authority)", e)
	}
	if e, ok := errors.AsType[*net.OpError](err); ok {
		return e
	}
	return fmt.Errorf("the server closed the connection, or does not speak %s", w.url.Scheme)
}
