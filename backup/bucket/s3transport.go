// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/signer"
)

// This is the HTTP layer below minio-go. It corrects what that library cannot be configured to do, and records what it
// hides from its caller, such as the real status code. Its timeouts count from the last progress, because a large
// object on a slow link may take any time.

// stallTimeout is how long a connection may make no progress. A slow one that does is never timed out.
const stallTimeout = 30 * time.Second

func newTransport(loc location) *http.Transport {
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: stallDialer(stallTimeout), TLSHandshakeTimeout: stallTimeout,
		ExpectContinueTimeout: time.Second, IdleConnTimeout: time.Minute, DisableCompression: true,
		MaxIdleConnsPerHost: 16, // for parallel uploads
	}
	if system, err := x509.SystemCertPool(); err == nil && !loc.noTLS {
		transport.TLSClientConfig = &tls.Config{RootCAs: rootCAs(system)}
	}
	return transport
}

// attempt is one try of an S3 operation. It travels in the context to attemptTransport, which records in it what
// minio-go does not pass on.
type attempt struct {
	core         *minio.Core
	keys         credentials.Value
	region, host string
	listing      bool // responses are pages of ListObjects
	progressed   bool // it has gained something that a retry need not repeat

	// Of the last request:
	query  string
	status int    // zero: no response
	date   string // the server's clock
	err    error  // of the transport
}

type attemptKey struct{}

// attemptTransport lies between minio-go and the network.
type attemptTransport struct{ next http.RoundTripper }

func (t attemptTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	a, ok := req.Context().Value(attemptKey{}).(*attempt)
	if !ok {
		return nil, errors.New("S3 request outside an attempt")
	}
	var resp *http.Response
	resp, a.err = a.roundTrip(t.next, req.Clone(req.Context()))
	return resp, a.err
}

func (a *attempt) roundTrip(next http.RoundTripper, req *http.Request) (*http.Response, error) {
	if a.listing && req.URL.RawQuery == a.query { // minio-go would ask for the same page for ever
		return nil, errListStuck
	}
	a.query, a.status = req.URL.RawQuery, 0
	req.Header.Del("Cookie")
	req = a.pinHost(req)
	req.Header.Set("User-Agent", "pgquorum")
	if req.ContentLength > 1<<20 { // let the server refuse before the payload is sent
		req.Header.Set("Expect", "100-continue")
	}
	resp, err := next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	a.status, a.date = resp.StatusCode, resp.Header.Get("Date")
	switch {
	case a.status/100 != 2:
	case req.Method == http.MethodDelete: // minio-go accepts only one status code for each
		resp.StatusCode = http.StatusNoContent
	case req.Method == http.MethodPut:
		resp.StatusCode = http.StatusOK
	case a.listing:
		if err := requireListing(resp); err != nil {
			return nil, errors.Join(err, resp.Body.Close())
		}
	}
	return resp, nil
}

// pinHost sends a request to the configured endpoint. minio-go replaces AWS endpoints with those in its own table,
// and takes us-east-1 for any region that it does not know.
func (a *attempt) pinHost(req *http.Request) *http.Request {
	if req.URL.Host == a.host {
		return req
	}
	req.URL.Host, req.Host = a.host, a.host
	return signer.SignV4(*req, a.keys.AccessKeyID, a.keys.SecretAccessKey, a.keys.SessionToken, a.region)
}

// requireListing checks the root element of a response. minio-go would take any XML, such as a proxy's login page,
// for an empty bucket.
func requireListing(resp *http.Response) error {
	body := bufio.NewReader(resp.Body)
	start, err := body.Peek(1024)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if !bytes.Contains(start, []byte("ListBucketResult")) {
		return errNotS3
	}
	resp.Body = struct {
		io.Reader
		io.Closer
	}{body, resp.Body}
	return nil
}

// stallDialer returns a dialer whose connections fail after making no progress for timeout. Bytes that the kernel
// accepts count as progress.
func stallDialer(timeout time.Duration) func(context.Context, string, string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: timeout / 3}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := dialer.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return stallConn{c, timeout}, nil
	}
}

type stallConn struct {
	net.Conn
	timeout time.Duration
}

func (c stallConn) Read(p []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(c.timeout)); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

// Write also extends the deadline of a Read that waits for the response.
func (c stallConn) Write(p []byte) (int, error) {
	written := 0
	for len(p) > 0 {
		if err := c.SetDeadline(time.Now().Add(c.timeout)); err != nil {
			return written, err
		}
		n, err := c.Conn.Write(p[:min(len(p), 64<<10)])
		written += n
		if err != nil {
			return written, err
		}
		p = p[n:]
	}
	_ = c.SetReadDeadline(time.Now().Add(c.timeout)) // fails if the reader has closed the connection, and knows why
	return written, nil
}
