// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/pgquorum/pgquorum/e2e/s3"
)

// laxBucket ignores If-None-Match. intercept sees each request first, and reports whether it has answered.
func laxBucket(t *testing.T, intercept func(http.ResponseWriter, *http.Request) bool) *s3Bucket {
	t.Helper()
	server, err := s3.New(s3.Options{Bucket: "backups"})
	if err != nil {
		t.Fatal(err)
	}
	injectFault(t, server, "ignore-conditions", -1)
	b := mockBucket(t, "s3://backups?endpoint=s3.test", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Set("Content-Length", fmt.Sprint(r.ContentLength)); !intercept(w, r) {
			server.ServeHTTP(w, r)
		}
	})
	b.minPartSize = testPart
	return b
}

// TestOvertakenWriter: a second writer runs from start to end before each request of the first in turn. Exactly one
// succeeds, and the object is its own (PROTOCOL 19.4).
func TestOvertakenWriter(t *testing.T) {
	for _, size := range []int{1, testPart + 1} {
		for at, reached := 1, true; reached; at++ {
			synctest.Test(t, func(t *testing.T) {
				var b *s3Bucket
				var second error
				var requests atomic.Int64
				b = laxBucket(t, func(http.ResponseWriter, *http.Request) bool {
					if int(requests.Add(1)) == at {
						second = b.Put(t.Context(), "a", strings.NewReader("second"), Options{Once: true, Sum: "2"})
					}
					return false
				})
				first := b.Put(t.Context(), "a", bytes.NewReader(content(size)), Options{Once: true, Sum: "1"})
				if reached = int(requests.Load()) >= at; !reached {
					return
				}
				winner, lost := "1", second
				if first != nil {
					winner, lost = "2", first
				}
				info, err := b.Head(t.Context(), "a")
				if err != nil || info.Sum != winner || !errors.Is(lost, ErrExists) && !errors.Is(lost, ErrContended) {
					t.Errorf("%d bytes, before request %d: the first got %v, the second %v, and the sum is %q (%v)", size, at, first, second, info.Sum, err)
				}
			})
		}
	}
}

// TestInterruptedWriter: a write that failed may still arrive, so it keeps other content out, but not its own. No
// intent outlasts the successful attempt.
func TestInterruptedWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		broken := true
		b := laxBucket(t, func(w http.ResponseWriter, r *http.Request) bool {
			fails := broken && r.Method == http.MethodPut && r.URL.Path == "/backups/a"
			if fails {
				w.WriteHeader(http.StatusGatewayTimeout)
			}
			return fails
		})
		if err := b.Put(t.Context(), "a", strings.NewReader("x"), Options{Once: true, Sum: "1"}); err == nil {
			t.Fatal("the write has not failed")
		}
		broken = false
		if err := b.Put(t.Context(), "a", strings.NewReader("y"), Options{Once: true, Sum: "2"}); !errors.Is(err, ErrContended) {
			t.Errorf("other content: %v", err)
		}
		if got := listKeys(t, b, ""); got != "" {
			t.Errorf("List shows %s", got)
		}
		put(t, b, "a", "x", Options{Once: true, Sum: "1"})
		if left, err := b.list(t.Context(), intentFolder); err != nil || len(left) > 0 {
			t.Errorf("left: %v, %v", left, err)
		}
	})
}

// TestRefusedCondition: NotImplemented ends the use of If-None-Match, whatever its status. Any other refusal names the
// option that does.
func TestRefusedCondition(t *testing.T) {
	for code, want := range map[string]string{"NotImplemented": "<nil>", "InvalidArgument": "write &conditional=off in the address"} {
		synctest.Test(t, func(t *testing.T) {
			refused := 0
			b := laxBucket(t, func(w http.ResponseWriter, r *http.Request) bool {
				if r.Header.Get("If-None-Match") == "" {
					return false
				}
				refused++
				w.WriteHeader(http.StatusBadRequest)
				fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
				return true
			})
			err := b.Put(t.Context(), "a", strings.NewReader("x"), Options{Once: true, Sum: "1"})
			if refused != 1 || !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s, %d times: %v", code, refused, err)
			}
		})
	}
}
