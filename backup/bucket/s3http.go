// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"
)

// stallTimeout is how long nothing may move on a connection. A slow one that moves goes on for ever.
const stallTimeout = 30 * time.Second

// retryDelays are between the tries of one request. Whoever calls us tries again later, but he has to begin the object
// anew.
var retryDelays = []time.Duration{200 * time.Millisecond, time.Second, 5 * time.Second}

type longRetryKey struct{}

// Patient makes requests go on for at least three minutes while the store fails. That is for work of hours, which would
// have to begin anew.
func Patient(ctx context.Context) context.Context {
	return context.WithValue(ctx, longRetryKey{}, true)
}

func retryDelaysFor(ctx context.Context) []time.Duration {
	if ctx.Value(longRetryKey{}) == nil {
		return retryDelays
	}
	return slices.Concat(retryDelays, slices.Repeat(retryDelays[len(retryDelays)-1:], 35))
}

func newS3(at location, c Credentials) *s3Bucket {
	keys := credentials.NewStaticV4(c.KeyID, c.Secret, c.Token)
	if c.KeyID == "" {
		keys = credentials.New(&credentials.IAM{Client: &http.Client{Timeout: 2 * time.Second}})
	}
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: stallDialer(stallTimeout), TLSHandshakeTimeout: stallTimeout, ExpectContinueTimeout: time.Second,
		IdleConnTimeout: time.Minute, DisableCompression: true,
	}
	if system, err := x509.SystemCertPool(); err == nil && !at.noTLS {
		transport.TLSClientConfig = &tls.Config{RootCAs: rootCAs(system)}
	}
	stay := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse } // a signature is good for one address
	return &s3Bucket{loc: at, creds: keys, minPartSize: partSize, region: at.initialRegion(), client: &http.Client{Transport: transport, CheckRedirect: stay}}
}

// initialRegion is the region that is tried first. Most stores have it in their name, as s3.REGION.example.com, and do
// not care if it is wrong; the others say the right one.
func (p location) initialRegion() string {
	labels := strings.Split(p.endpoint, ".")
	if p.region == "" && len(labels) > 3 && labels[0] == "s3" {
		return labels[1]
	}
	if p.region == "" {
		return "us-east-1"
	}
	return p.region
}

// host is the store. Amazon has one in each region.
func (p location) host(region string) string {
	if p.endpoint != "" {
		return p.endpoint
	}
	if region == "" {
		return "amazonaws.com"
	}
	return "s3." + region + ".amazonaws.com"
}

// url is the address of an object. Amazon wants the bucket in the host's name, where no certificate has a name with a
// dot for it.
func (p location) url(region, path string) string {
	scheme, host := "https://", p.host(region)
	if p.noTLS {
		scheme = "http://"
	}
	if p.pathStyle == "off" || p.pathStyle == "" && strings.HasSuffix(host, ".amazonaws.com") && !strings.Contains(p.bucket, ".") {
		return scheme + p.bucket + "." + host + "/" + s3utils.EncodePath(path)
	}
	return scheme + host + "/" + strings.TrimSuffix(p.bucket+"/"+s3utils.EncodePath(path), "/")
}

// call is a request.
type call struct {
	name   string // as S3 calls it: the operator finds it in his policies
	method string
	key    string // none: the bucket
	query  url.Values
	header http.Header
	body   []byte
}

// ask sends a request whose answer is an XML document, or nothing of interest if out is nil.
func (s *s3Bucket) ask(ctx context.Context, c call, out any) error {
	answer, err := s.do(ctx, c)
	if err != nil {
		return err
	}
	text, err := io.ReadAll(io.LimitReader(answer.Body, 16<<20))
	if err = errors.Join(err, answer.Body.Close()); err != nil {
		return s.explainNetworkError(err)
	}
	if out == nil {
		return nil
	}
	if err := xml.Unmarshal(text, out); err != nil {
		// A store that works for long begins to answer before it knows whether it will succeed.
		f := &responseError{call: c.name, status: http.StatusInternalServerError}
		if xml.Unmarshal(text, f) == nil && f.Code != "" {
			return f
		}
		return fmt.Errorf("%s: %s does not answer as an S3 store does: is it the right endpoint? (%w)", c.name, s.loc.host(""), err)
	}
	return nil
}

// do sends a request until the store has answered it: again in the right region, and a few times more if the store was
// only busy.
func (s *s3Bucket) do(ctx context.Context, c call) (*http.Response, error) {
	pauses := retryDelaysFor(ctx)
	for try := 0; ; try++ {
		s.mu.Lock()
		region := s.region
		s.mu.Unlock()
		answer, err := s.send(ctx, c, region)
		if err == nil || try == len(pauses) {
			return answer, err
		}
		pause := pauses[try]
		if s.followRegion(err, region) {
			pause = 0
		} else if !isRetryable(err) {
			return nil, err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil, fmt.Errorf("%w, after: %w", context.Cause(ctx), err)
		}
	}
}

// followRegion takes the region that the store has named, unless the operator has named one.
func (s *s3Bucket) followRegion(err error, region string) bool {
	var f *responseError
	if !errors.As(err, &f) || f.Region == "" || f.Region == region || s.loc.region != "" {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.region = f.Region
	return true
}

// send sends a request once.
func (s *s3Bucket) send(ctx context.Context, c call, region string) (*http.Response, error) {
	keys, err := s.creds.GetWithContext(&credentials.CredContext{Context: ctx})
	if err != nil {
		return nil, fmt.Errorf("AWS_ACCESS_KEY_ID is not set, and this machine has no role: %w", err)
	}
	path := ""
	if c.key != "" {
		path = s.objectName(c.key)
	}
	request, err := http.NewRequestWithContext(ctx, c.method, s.loc.url(region, path), bytes.NewReader(c.body))
	if err != nil {
		return nil, err
	}
	request.URL.RawQuery = c.query.Encode()
	if c.header != nil {
		request.Header = c.header.Clone()
	}
	hash := sha256.Sum256(c.body)
	request.Header.Set("X-Amz-Content-Sha256", hex.EncodeToString(hash[:]))
	if len(c.body) > 0 { // a bucket with an object lock wants it
		hash := md5.Sum(c.body)
		request.Header.Set("Content-Md5", base64.StdEncoding.EncodeToString(hash[:]))
	}
	request = signer.SignV4(*request, keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken, region)
	request.Header.Set("User-Agent", "pgquorum")
	if len(c.body) > 1<<20 { // a store that says no should say it before it gets all that
		request.Header.Set("Expect", "100-continue")
	}
	answer, err := s.client.Do(request)
	if err != nil {
		return nil, s.explainNetworkError(err)
	}
	if answer.StatusCode/100 == 2 {
		return answer, nil
	}
	return nil, s.readError(c, answer)
}

// stallDialer makes connections that fail when nothing has moved for a while. What the kernel has taken counts as
// moved.
func stallDialer(patience time.Duration) func(context.Context, string, string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: patience / 3}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := dialer.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return stallConn{c, patience}, nil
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

// Write also gives a Read time that waits for the answer.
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
	return written, c.SetReadDeadline(time.Now().Add(c.timeout))
}
