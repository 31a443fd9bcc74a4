// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"sync"
	"testing"
)

// TestTurns: concurrent objects appear in order, and none after one that has failed.
func TestTurns(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b Bucket) {
		for _, size := range []int{100, 2*testPart + 1} {
			ctx, cancel := context.WithCancel(t.Context())
			first := (*Turn)(nil).Next()
			second := first.Next()
			results := make(chan error)
			for key, turn := range map[string]*Turn{"second": second, "fourth": second.Next().Next()} {
				go func() { results <- b.Put(ctx, key, bytes.NewReader(content(size)), Options{Turn: turn}) }()
			}
			for range 5 { // each takes as long as they would
				put(t, b, "first", string(content(size)), Options{})
			}
			if got := listKeys(t, b, ""); got != "first" {
				t.Errorf("%d bytes, before their turn: %s", size, got)
			}
			first.Done()
			if err := <-results; err != nil {
				t.Error(err)
			}
			cancel()
			if err := <-results; !errors.Is(err, context.Canceled) {
				t.Errorf("%d bytes, cancelled: %v", size, err)
			}
			if got := listKeys(t, b, ""); got != "first second" {
				t.Errorf("%d bytes, at the end: %s", size, got)
			}
			if err := b.Delete(t.Context(), "second"); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// TestTurnsAtASerialServer: a later object must not block a server that takes one upload at a time.
func TestTurnsAtASerialServer(t *testing.T) {
	var busy sync.Mutex
	reading, stored := make(chan struct{}, 8), make(chan string, 8)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		busy.Lock()
		defer busy.Unlock()
		reading <- struct{}{}
		if _, err := io.Copy(io.Discard, r.Body); err == nil {
			stored <- path.Base(r.URL.Path)
		}
	}))
	defer server.Close()
	b := open(t, "s3://backups?tls=off&region=here&endpoint="+server.Listener.Addr().String(), Credentials{KeyID: "AKIA", Secret: secret})
	ctx, cancel := context.WithTimeout(t.Context(), stallTimeout*2/3)
	defer cancel()
	first := (*Turn)(nil).Next()
	second := make(chan error)
	go func() { second <- b.Put(ctx, "second", bytes.NewReader(content(1<<20)), Options{Turn: first.Next()}) }()
	<-reading
	if err := errors.Join(b.Put(ctx, "first", bytes.NewReader(content(100)), Options{Turn: first}), <-second); err != nil {
		t.Fatal(err)
	}
	if got := <-stored + " " + <-stored; got != "first second" {
		t.Errorf("stored: %s", got)
	}
}
