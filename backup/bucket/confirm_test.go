// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

// alteringTransport changes a byte in the first upload.
type alteringTransport struct {
	http.RoundTripper
	altered atomic.Bool
}

func (a *alteringTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodPut && !a.altered.Swap(true) {
		body, _ := io.ReadAll(r.Body)
		body[0]++
		r.Body = io.NopCloser(bytes.NewReader(body))
	}
	return a.RoundTripper.RoundTrip(r)
}

// TestAlteredUpload: base backups are not read back, so the store must refuse what does not match its checksums.
func TestAlteredUpload(t *testing.T) {
	for _, size := range []int{10, partSize + 10} {
		forEachBackend(t, func(t *testing.T, b Bucket) {
			s, isS3 := b.(*s3Bucket)
			if !isS3 {
				t.Skip("a directory has no checksums")
			}
			fault, text := &alteringTransport{RoundTripper: s.transport}, strings.Repeat("x", size)
			s.transport, s.minPartSize = fault, partSize
			put(t, encrypted{Bucket: b}, "a", text, Options{Confirm: true})
			if got, _ := read(t, b, "a"); !fault.altered.Load() || got != text {
				t.Errorf("altered: %t; the object begins with %.9q", fault.altered.Load(), got)
			}
		})
	}
}

// truncatingBucket accepts an object, and keeps half of it.
type truncatingBucket struct{ Bucket }

func (b truncatingBucket) Put(ctx context.Context, key string, r io.Reader, o Options) error {
	text, _ := io.ReadAll(r)
	return b.Bucket.Put(ctx, key, bytes.NewReader(text[:len(text)/2]), o)
}

func TestConfirmFindsTruncation(t *testing.T) {
	b := encrypted{Bucket: truncatingBucket{backends["directory"](t)}}
	if err := b.Put(t.Context(), "a", strings.NewReader("1234"), Options{Confirm: true}); err == nil || !strings.Contains(err.Error(), "has 2 bytes") {
		t.Error(err)
	}
}
