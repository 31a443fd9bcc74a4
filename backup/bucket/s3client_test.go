// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/s3"
)

// handlerTransport answers requests in memory.
type handlerTransport http.HandlerFunc

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if r.Body == nil {
		r.Body = http.NoBody
	}
	h(w, r)
	response := w.Result()
	for name, values := range maps.Clone(response.Header) { // as net/http's client does
		response.Header[http.CanonicalHeaderKey(name)] = values
	}
	return response, nil
}

// mockBucket opens an address whose requests go to a handler, and never to the network.
func mockBucket(t *testing.T, address string, h http.HandlerFunc) *s3Bucket {
	t.Helper()
	b := open(t, address, Credentials{KeyID: "AKIA", Secret: secret}).(*s3Bucket)
	b.transport = handlerTransport(h)
	return b
}

// TestPlainRequests: uploads use nothing that some S3 servers lack, with or without TLS, and carry the metadata under
// the names that release 0.1.0 used.
func TestPlainRequests(t *testing.T) {
	for _, tls := range []string{"on", "off"} {
		server, err := s3.New(s3.Options{Bucket: "backups", KeyID: "AKIA", Secret: secret})
		if err != nil {
			t.Fatal(err)
		}
		var requests []string
		var mu sync.Mutex // parts are uploaded concurrently
		b := mockBucket(t, "s3://backups?endpoint=s3.test&tls="+tls, func(w http.ResponseWriter, r *http.Request) {
			payload, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(payload))
			r.Header.Set("Content-Length", fmt.Sprint(r.ContentLength))
			md5Sum, shaSum := payloadHashes(payload)
			if r.Method == http.MethodPut &&
				(r.Header.Get("Content-Md5") != md5Sum || r.Header.Get("X-Amz-Content-Sha256") != shaSum) {
				t.Errorf("tls=%s: the payload is not sent plain, with its hashes: %v", tls, r.Header)
			}
			words := append([]string{r.Method}, slices.Sorted(maps.Keys(r.URL.Query()))...)
			for _, name := range slices.Sorted(maps.Keys(r.Header)) {
				amz := strings.HasPrefix(name, "X-Amz-") && name != "X-Amz-Date" && name != "X-Amz-Content-Sha256"
				if amz || name == "If-None-Match" || name == "Content-Encoding" {
					words = append(words, name)
				}
			}
			mu.Lock()
			requests = append(requests, strings.Join(words, " "))
			mu.Unlock()
			server.ServeHTTP(w, r)
		})
		b.minPartSize, b.cleanedAt = testPart, time.Now()
		put(t, b, "small", "x", Options{Once: true, Sum: "1"})
		put(t, b, "large", string(content(testPart+1)), Options{Once: true, Sum: "1"})
		const list = "GET delimiter encoding-type list-type prefix"
		want := []string{
			"HEAD", "PUT", list, "HEAD", "PUT If-None-Match X-Amz-Meta-Sum X-Amz-Meta-Writer", "DELETE",
			"HEAD", "POST uploads X-Amz-Meta-Sum X-Amz-Meta-Writer", "PUT partNumber uploadId", "PUT partNumber uploadId",
			"PUT", list, "HEAD", "POST uploadId If-None-Match", "DELETE",
		}
		if !slices.Equal(requests, want) {
			t.Errorf("tls=%s:\n%s", tls, strings.Join(requests, "\n"))
		}
	}
}

// listPage is a truncated or final page of a listing.
func listPage(key, token string, truncated bool) string {
	return fmt.Sprintf("<ListBucketResult><IsTruncated>%t</IsTruncated><NextContinuationToken>%s</NextContinuationToken>"+
		"<Contents><Key>%s</Key></Contents></ListBucketResult>", truncated, token, key)
}

// TestBadListings: no response passes for a complete listing unless it is one. Retention and restores rely on that.
func TestBadListings(t *testing.T) {
	shortenRetries(t)
	for _, c := range []struct{ version, body, want string }{
		{"2", "<html><body>Please log in</body></html>", "not that of an S3 server"},
		{"1", "", "not that of an S3 server"},
		{"2", "<ListBucketResult><Contents>", "not that of an S3 server"},
		{"2", listPage("a", "", true), "does not advance"},
		{"2", listPage("a", "same", true), "does not advance"},
		{"1", listPage("a", "", true), "does not advance"},
	} {
		b := mockBucket(t, "s3://backups?endpoint=s3.test&list="+c.version, func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, c.body)
		})
		if list, err := b.List(t.Context(), ""); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, %v", c, list, err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	b := mockBucket(t, "s3://backups?endpoint=s3.test", func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, listPage("a", "next", true))
		cancel()
	})
	if list, err := b.List(ctx, ""); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled between two pages: %v, %v", list, err)
	}
}

// TestListingResumes: every page has its own retries, and no key is lost or repeated.
func TestListingResumes(t *testing.T) {
	shortenRetries(t)
	requests := 0
	b := mockBucket(t, "s3://backups?endpoint=s3.test", func(w http.ResponseWriter, r *http.Request) {
		if requests++; requests%3 != 0 {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		key := cmp.Or(r.URL.Query().Get("continuation-token"), r.URL.Query().Get("start-after")) + "a"
		io.WriteString(w, listPage(key, key, len(key) < 5))
	})
	if got := listKeys(t, b, ""); got != "a aa aaa aaaa aaaaa" {
		t.Error(got)
	}
}

// TestErrorAfter200: CompleteMultipartUpload may fail in the body of a 200 response.
func TestErrorAfter200(t *testing.T) {
	shortenRetries(t)
	b := mockBucket(t, "s3://backups?endpoint=s3.test", func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method != http.MethodPost:
		case r.URL.Query().Has("uploads"):
			io.WriteString(w, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
		default:
			io.WriteString(w, " <Error><Code>InternalError</Code></Error>")
		}
	})
	b.minPartSize = testPart
	err := b.Put(t.Context(), "a", bytes.NewReader(content(testPart+1)), Options{})
	if err == nil || !strings.Contains(err.Error(), "InternalError on CompleteMultipartUpload") {
		t.Error(err)
	}
}
