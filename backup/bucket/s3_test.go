// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/crypto/x509roots/fallback/bundle"

	"github.com/pgquorum/pgquorum/e2e/s3"
)

const (
	secret   = "hunter2/hunter2+hunter2"
	testPart = 1 << 18
)

// newTestStore starts an S3 server that checks signatures, and opens its bucket.
func newTestStore(t *testing.T, options string) (*s3Bucket, *s3.Server) {
	t.Helper()
	server, err := s3.New(s3.Options{Bucket: "backups", KeyID: "AKIA", Secret: secret, Region: "fsn1"})
	if err != nil {
		t.Fatal(err)
	}
	listener := httptest.NewServer(server)
	t.Cleanup(listener.Close)
	b := open(t, "s3://backups/some/prefix?tls=off&endpoint="+listener.Listener.Addr().String()+"&"+options, Credentials{KeyID: "AKIA", Secret: secret})
	opened := b.(*s3Bucket)
	opened.minPartSize = testPart
	return opened, server
}

// newLaxStore is a server with TLS that ignores If-None-Match, like a bucket of Ceph with an object lock.
func newLaxStore(t *testing.T) (*s3Bucket, *s3.Server) {
	t.Helper()
	server, err := s3.New(s3.Options{Bucket: "backups", KeyID: "AKIA", Secret: secret})
	if err != nil {
		t.Fatal(err)
	}
	injectFault(t, server, "ignore-conditions", -1)
	listener := httptest.NewTLSServer(server)
	t.Cleanup(listener.Close)
	b := open(t, "s3://backups/p?endpoint="+listener.Listener.Addr().String(), Credentials{KeyID: "AKIA", Secret: secret}).(*s3Bucket)
	b.minPartSize = testPart
	trust(b, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: listener.Certificate().Raw}))
	return b, server
}

// trust makes a bucket accept one certificate, in PEM.
func trust(b *s3Bucket, certificate []byte) {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(certificate)
	b.transport.(*http.Transport).TLSClientConfig = &tls.Config{RootCAs: roots}
}

func injectFault(t *testing.T, server *s3.Server, fault string, times int) {
	t.Helper()
	if err := server.Fault(fault, times); err != nil {
		t.Fatal(err)
	}
}

// shortenRetries makes the delays between retries negligible. minio-go also sleeps after its only attempt.
func shortenRetries(t *testing.T) {
	delays, unit := retryDelays, minio.DefaultRetryUnit
	retryDelays, minio.DefaultRetryUnit = slices.Repeat([]time.Duration{time.Millisecond}, len(delays)), time.Millisecond
	t.Cleanup(func() { retryDelays, minio.DefaultRetryUnit = delays, unit })
}

// refusingAddress returns a local address that refuses connections: its socket is bound, but does not listen.
func refusingAddress(t *testing.T) string {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Close(fd) })
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	bound, err := syscall.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("127.0.0.1:%d", bound.(*syscall.SockaddrInet4).Port)
}

func content(size int) []byte {
	out := make([]byte, size)
	for i := range out {
		out[i] = byte(i ^ i>>8 ^ i>>16)
	}
	return out
}

// TestLarge: multipart uploads and long downloads survive every transient fault.
func TestLarge(t *testing.T) {
	shortenRetries(t)
	for fault, times := range map[string]int{"": 0, "slow-down": 2, "cut-write": 2, "lose-answer": 1, "cut-read": 1} {
		for _, size := range []int{testPart, testPart + 1, 2*testPart + 5} {
			b, server := newTestStore(t, "region=fsn1")
			if fault != "" {
				injectFault(t, server, fault, times)
			}
			want := content(size)
			if err := b.Put(t.Context(), "a", bytes.NewReader(want), Options{Sum: "1", Size: int64(size)}); err != nil {
				t.Errorf("%d bytes, %s: %v", size, fault, err)
				continue
			}
			if text, info := read(t, b, "a"); text != string(want) || info.Sum != "1" {
				t.Errorf("%d bytes, %s: another object was read: %+v", size, fault, info)
			}
		}
	}
}

// TestLostResponse: a write succeeds and its response is lost. The retry finds the object and recognises it as its own.
func TestLostResponse(t *testing.T) {
	shortenRetries(t)
	b, server := newTestStore(t, "region=fsn1")
	for _, size := range []int{1, testPart + 1} {
		for _, once := range []bool{true, false} {
			key := fmt.Sprint(size, once)
			injectFault(t, server, "lose-answer", 1)
			if err := b.Put(t.Context(), key, bytes.NewReader(content(size)), Options{Once: once}); err != nil {
				t.Error(err)
			}
			if err := b.Put(t.Context(), key, strings.NewReader("x"), Options{Once: true}); !errors.Is(err, ErrExists) {
				t.Errorf("another one with the same key: %v", err)
			}
		}
	}
}

func TestLongRetry(t *testing.T) {
	shortenRetries(t)
	for i, ctx := range []context.Context{t.Context(), WithLongRetry(t.Context())} {
		b, server := newTestStore(t, "region=fsn1")
		injectFault(t, server, "slow-down", 20)
		if err := b.Put(ctx, "a", bytes.NewReader(content(100)), Options{}); (err == nil) != (i == 1) {
			t.Errorf("patient: %t, and it ends with %v", i == 1, err)
		}
	}
}

// TestFaults: a write that keeps failing names the cause and leaves no object.
func TestFaults(t *testing.T) {
	shortenRetries(t)
	for fault, want := range map[string]string{
		"away":      " closed the connection: ",
		"cut-write": "",
		"slow-down": "SlowDown on PutObject: Please reduce your request rate",
		"read-only": "AccessDenied on PutObject: Access Denied (the key needs permission to get, put and list objects)",
		"clock":     "RequestTimeTooSkewed on PutObject: The difference between the request time and the current time is too large (this machine's clock is 17 min behind)",
	} {
		for _, size := range []int{100, testPart + 100} {
			b, server := newTestStore(t, "region=fsn1")
			injectFault(t, server, fault, -1)
			err := b.Put(t.Context(), "a", bytes.NewReader(content(size)), Options{})
			if size > testPart {
				want = strings.ReplaceAll(want, "PutObject", "")
			}
			if err == nil || !strings.HasPrefix(err.Error(), "write a in s3://backups/some/prefix: ") || size < testPart && !strings.Contains(err.Error(), want) {
				t.Errorf("%s, %d bytes: %v", fault, size, err)
			}
			injectFault(t, server, fault, 0)
			if aborted := slices.Contains(server.Requests(), "DELETE /backups/some/prefix/a"); aborted != (fault == "cut-write" && size > testPart) {
				t.Errorf("%s, %d bytes: the upload was aborted: %t", fault, size, aborted)
			}
			if got := listKeys(t, b, ""); got != "" {
				t.Errorf("%s, %d bytes: there is now %s", fault, size, got)
			}
		}
	}
}

// checkWithoutDeleting: a key that may not delete is good enough, and the error says so.
func checkWithoutDeleting(t *testing.T, b Bucket) {
	t.Helper()
	put(t, b, "a", "x", Options{Once: true, Sum: "1"})
	if got := listKeys(t, b, ""); got != "a" {
		t.Errorf("there is now: %s", got)
	}
	err := b.Delete(t.Context(), "a")
	if !errors.Is(err, ErrForbidden) || !strings.Contains(err.Error(), "AccessDenied on DeleteObject") ||
		!strings.Contains(err.Error(), "backups work without the permission to delete") {
		t.Error(err)
	}
	if err := probe(t.Context(), b, "probe"); !errors.Is(err, ErrForbidden) {
		t.Error(err)
	}
}

func TestObjectsAreKept(t *testing.T) {
	b, server := newTestStore(t, "region=fsn1")
	injectFault(t, server, "keep", -1)
	checkWithoutDeleting(t, b)
	injectFault(t, server, "keep", 0)
	injectFault(t, server, "read-only", -1)
	if err := probe(t.Context(), b, "probe"); err == nil || errors.Is(err, ErrForbidden) || !strings.Contains(err.Error(), "AccessDenied on PutObject") {
		t.Error(err)
	}
}

// TestConditionsAreIgnored: nothing is overwritten even if the server ignores If-None-Match.
func TestConditionsAreIgnored(t *testing.T) {
	b, server := newTestStore(t, "region=fsn1")
	injectFault(t, server, "ignore-conditions", -1)
	put(t, b, "a", "first", Options{Once: true})
	if err := b.Put(t.Context(), "a", strings.NewReader("second"), Options{Once: true}); !errors.Is(err, ErrExists) {
		t.Error(err)
	}
	if text, _ := read(t, b, "a"); text != "first" {
		t.Errorf("overwritten with %q", text)
	}
}

// TestStallTimeout: a connection on which the server stalls times out.
func TestStallTimeout(t *testing.T) {
	shortenRetries(t)
	b, server := newTestStore(t, "region=fsn1")
	transport := b.transport.(*http.Transport)
	if c, err := transport.DialContext(t.Context(), "tcp", b.loc.endpoint); err != nil || c.(stallConn).timeout != stallTimeout {
		t.Errorf("connections are not watched: %v, %v", c, err)
	}
	transport.DialContext = stallDialer(200 * time.Millisecond)
	injectFault(t, server, "hang-write", -1)
	begin := time.Now()
	err := b.Put(t.Context(), "a", bytes.NewReader(content(testPart-1)), Options{})
	if err == nil || !strings.Contains(err.Error(), "nothing came from or went to") || time.Since(begin) > 20*time.Second {
		t.Errorf("after %s: %v", time.Since(begin), err)
	}
	injectFault(t, server, "hang-write", 0)
	transport.DialContext = stallDialer(stallTimeout)
	transport.CloseIdleConnections()
	if got := listKeys(t, b, ""); got != "" {
		t.Errorf("there is now %s", got)
	}
}

// TestSlowIsNotStalled: progress in either direction extends both deadlines.
func TestSlowIsNotStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer server.Close()
		c := stallConn{client, stallTimeout}
		answer := make(chan error)
		go func() { _, err := c.Read(make([]byte, 1)); answer <- err }()
		go func() { // reads 64 kB now and then, and answers at the end
			for range 12 {
				time.Sleep(stallTimeout / 2)
				_, _ = io.ReadFull(server, make([]byte, 64<<10))
			}
			for range 6 {
				time.Sleep(stallTimeout / 2)
				_, _ = server.Write([]byte("x"))
			}
		}()
		if _, err := c.Write(make([]byte, 12*64<<10)); err != nil {
			t.Errorf("write: %v", err)
		}
		if err := <-answer; err != nil {
			t.Errorf("the answer: %v", err)
		}
		if _, err := io.ReadFull(c, make([]byte, 5)); err != nil {
			t.Errorf("a long answer: %v", err)
		}
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("silence: %v", err)
		}
	})
}

// TestRefusals: the errors for common misconfigurations. None contains the secret.
func TestRefusals(t *testing.T) {
	shortenRetries(t)
	good, _ := newTestStore(t, "region=fsn1")
	host := good.loc.endpoint
	closed := refusingAddress(t)
	plain := httptest.NewServer(nil)
	defer plain.Close()
	private := httptest.NewTLSServer(nil)
	defer private.Close()
	private.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, 0)
	for _, c := range []struct{ address, key, secret, want string }{
		{"s3://backups?tls=off&endpoint=" + host, "AKIB", secret, "InvalidAccessKeyId on GetObject: The AWS Access Key Id you provided does not exist in our records (" + host + " does not know this AWS_ACCESS_KEY_ID)"},
		{"s3://backups?tls=off&endpoint=" + host, "AKIA", secret + "x", "SignatureDoesNotMatch on GetObject: The request signature we calculated does not match the signature you provided (AWS_SECRET_ACCESS_KEY does not belong to AWS_ACCESS_KEY_ID)"},
		{"s3://other?tls=off&endpoint=" + host, "AKIA", secret, "NoSuchBucket on GetObject: The specified bucket does not exist (create bucket other on " + host + " first)"},
		{"s3://backups?tls=off&region=nbg1&endpoint=" + host, "AKIA", secret, "AuthorizationHeaderMalformed on GetObject: The authorization header is malformed; the region 'nbg1' is wrong; expecting 'fsn1' (write region=fsn1 in the address)"},
		{"s3://backups?endpoint=" + host, "AKIA", secret, host + " has no TLS: write &tls=off in the address"},
		{"s3://backups?tls=off&endpoint=" + plain.Listener.Addr().String(), "AKIA", secret, "404 Not Found on GetObject (is endpoint=" + plain.Listener.Addr().String() + " the address of an S3 store?)"},
		{"s3://backups?endpoint=" + private.Listener.Addr().String(), "AKIA", secret, "mount its certificate, and name the file in SSL_CERT_FILE"},
		{"s3://backups?tls=off&endpoint=" + closed, "AKIA", secret, "dial tcp " + closed + ": connect: connection refused"},
		{"s3://backups?tls=off&endpoint=store.invalid", "AKIA", secret, "no such host"},
	} {
		b := open(t, c.address, Credentials{KeyID: c.key, Secret: c.secret})
		if strings.HasSuffix(c.address, ".invalid") { // no real resolver or proxy is asked
			transport := b.(*s3Bucket).transport.(*http.Transport)
			transport.Proxy = nil
			transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
				return nil, &net.DNSError{Err: "no such host", Name: "store.invalid", IsNotFound: true}
			}
		}
		_, _, err := b.Get(t.Context(), "a")
		if err == nil || errors.Is(err, ErrNotFound) || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error()+b.String(), secret) {
			t.Errorf("%s:\n got %v\nwant %s", c.address, err, c.want)
		}
		_, err = b.Head(t.Context(), "a")
		if err == nil || errors.Is(err, ErrNotFound) {
			t.Errorf("Head %s: %v", c.address, err)
		}
	}
}

// TestManyObjects: a listing spans several pages.
func TestManyObjects(t *testing.T) {
	for _, version := range []string{"1", "2"} {
		b, _ := newTestStore(t, "region=fsn1&list="+version)
		const many = 1001
		for i := range many {
			put(t, b, "wal/"+strings.Repeat("0", i%3)+time.Duration(i).String(), "", Options{})
		}
		list, err := b.List(t.Context(), "wal/")
		if err != nil || len(list) != many {
			t.Errorf("version %s: %d objects, %v", version, len(list), err)
		}
	}
}

// TestRole: without an access key, temporary credentials come from the IAM role.
func TestRole(t *testing.T) {
	server, err := s3.New(s3.Options{Bucket: "backups", KeyID: "ASIA", Secret: secret})
	if err != nil {
		t.Fatal(err)
	}
	listener := httptest.NewServer(server)
	defer listener.Close()
	asked := 0
	role := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked++
		fmt.Fprintf(w, `{"AccessKeyId": "ASIA", "SecretAccessKey": %q, "Token": "t", "Expiration": %q}`, secret, time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
	}))
	defer role.Close()
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", role.URL)
	b := open(t, "s3://backups?tls=off&endpoint="+listener.Listener.Addr().String(), Credentials{})
	if err := probe(t.Context(), b, "probe"); err != nil || asked != 1 {
		t.Errorf("%v; the role was asked %d times", err, asked)
	}
	shortenRetries(t)
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://"+refusingAddress(t))
	b = open(t, "s3://backups?tls=off&endpoint="+listener.Listener.Addr().String(), Credentials{})
	if err := probe(t.Context(), b, "probe"); err == nil || !strings.Contains(err.Error(), "AWS_ACCESS_KEY_ID is not set, and this machine has no role") {
		t.Error(err)
	}
}

// TestAbortAbandonedUploads: multipart uploads left by a crash are aborted, and no others.
func TestAbortAbandonedUploads(t *testing.T) {
	var aborted []string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodDelete {
			aborted = append(aborted, r.URL.Path+" "+r.URL.Query().Get("uploadId"))
			return
		}
		io.WriteString(w, "<ListMultipartUploadsResult>")
		for i, key := range []string{"p/old", "p/new", "other/old"} {
			begun := time.Now().Add(-49 * time.Hour * time.Duration((i+1)%2))
			fmt.Fprintf(w, "<Upload><Key>%s</Key><UploadId>%d</UploadId><Initiated>%s</Initiated></Upload>", key, i, begun.UTC().Format(time.RFC3339))
		}
		io.WriteString(w, "</ListMultipartUploadsResult>")
	}))
	defer server.Close()
	b := open(t, "s3://backups/p?tls=off&endpoint="+server.Listener.Addr().String(), Credentials{KeyID: "AKIA", Secret: secret}).(*s3Bucket)
	b.abortAbandonedUploads(t.Context())
	b.abortAbandonedUploads(t.Context())
	if got := strings.Join(aborted, ", "); got != "/backups/p/old 0" {
		t.Errorf("aborted: %s", got)
	}
}

// TestRoots: the official Postgres images have a test certificate and no public CA.
func TestRoots(t *testing.T) {
	private := httptest.NewTLSServer(nil)
	defer private.Close()
	machine := x509.NewCertPool()
	machine.AddCert(private.Certificate())
	all := rootCAs(machine)
	if all == nil || all.Equal(machine) {
		t.Fatal("no public authority is trusted")
	}
	if _, err := private.Certificate().Verify(x509.VerifyOptions{Roots: all, DNSName: "example.com"}); err != nil {
		t.Errorf("the machine's own is not trusted any more: %v", err)
	}
	for root := range bundle.Roots() {
		certificate, err := x509.ParseCertificate(root.Certificate)
		if err != nil {
			t.Fatal(err)
		}
		machine.AddCert(certificate)
		break
	}
	if rootCAs(machine) != nil {
		t.Error("the choice of the machine does not count")
	}
}

func TestParts(t *testing.T) {
	for size, want := range map[int64]int64{0: partSize, 1 << 30: partSize, partSize * maxParts: partSize, partSize*maxParts + 1: partSize + 1, 1 << 40: 109951163} {
		if got := partSizeFor(size, partSize); got != want || got*maxParts < size {
			t.Errorf("%d: %d, want %d", size, got, want)
		}
	}
}

func TestAddresses(t *testing.T) {
	for address, want := range map[string]string{
		"s3://abc/p":                                      "https://abc.s3.us-east-1.amazonaws.com/p/a%20b",
		"s3://abc?region=eu-central-1":                    "https://abc.s3.eu-central-1.amazonaws.com/a%20b",
		"s3://a.b.c/p?region=eu-central-1":                "https://s3.eu-central-1.amazonaws.com/a.b.c/p/a%20b",
		"s3://abc/p?endpoint=fsn1.your-objectstorage.com": "https://fsn1.your-objectstorage.com/abc/p/a%20b",
		"s3://abc/p?endpoint=minio:9000&tls=off":          "http://minio:9000/abc/p/a%20b",
		"s3://abc/p?endpoint=store.example.com&path=off":  "https://abc.store.example.com/p/a%20b",

		// minio-go would replace or refuse these endpoints.
		"s3://abc?region=xx-future-1":                            "https://abc.s3.xx-future-1.amazonaws.com/a%20b",
		"s3://a.b.c?region=xx-future-1":                          "https://s3.xx-future-1.amazonaws.com/a.b.c/a%20b",
		"s3://abc?endpoint=s3-accelerate.amazonaws.com":          "https://abc.s3-accelerate.amazonaws.com/a%20b",
		"s3://abc?endpoint=s3.dualstack.eu-west-1.amazonaws.com": "https://abc.s3.dualstack.eu-west-1.amazonaws.com/a%20b",
		"s3://abc?endpoint=storage.us-east1.rep.googleapis.com":  "https://storage.us-east1.rep.googleapis.com/abc/a%20b",
	} {
		server, err := s3.New(s3.Options{Bucket: "abc", KeyID: "AKIA", Secret: secret})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		b := mockBucket(t, address, func(w http.ResponseWriter, r *http.Request) {
			got = append(got, r.URL.String())
			checked := httptest.NewRecorder()
			if server.ServeHTTP(checked, r); checked.Code == http.StatusForbidden {
				t.Errorf("%s: %s", address, checked.Body)
			}
		})
		if err := b.Delete(t.Context(), "a b"); err != nil || !slices.Equal(got, []string{want}) {
			t.Errorf("%s: %s, %v", address, got, err)
		}
	}
	if p, _ := parseAddress("s3://abc?endpoint=s3.us-west-004.backblazeb2.com"); p.initialRegion() != "us-west-004" {
		t.Error(p.initialRegion())
	}
}

// TestMemory: a large object passes through a few buffers.
func TestMemory(t *testing.T) {
	var received atomic.Int64
	sink := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		switch {
		case r.URL.Query().Has("uploads"):
			io.WriteString(w, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
		case r.Method == http.MethodPut:
			received.Add(n)
		default:
			io.WriteString(w, "<CompleteMultipartUploadResult><Bucket>backups</Bucket></CompleteMultipartUploadResult>")
		}
	}))
	defer sink.Close()
	b := open(t, "s3://backups?tls=off&endpoint="+sink.Listener.Addr().String(), Credentials{KeyID: "AKIA", Secret: secret})
	const size = 128 << 20
	zeros := readerFunc(func(p []byte) (int, error) { clear(p); return len(p), nil })
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if err := b.Put(t.Context(), "a", io.LimitReader(zeros, size), Options{}); err != nil || received.Load() != size {
		t.Fatalf("%d bytes came: %v", received.Load(), err)
	}
	runtime.ReadMemStats(&after)
	if used := after.TotalAlloc - before.TotalAlloc; used > (partsAtOnce+2)*partSize {
		t.Errorf("%d MB were allocated for an object of %d MB", used>>20, size>>20)
	}
	const many = 40
	for range many {
		put(t, b, "small", "x", Options{})
	}
	runtime.ReadMemStats(&before)
	if used := before.TotalAlloc - after.TotalAlloc; used > many*partSize*6/10 { // a pool forgets now and then
		t.Errorf("%d MB were allocated for %d small objects", used>>20, many)
	}
}
