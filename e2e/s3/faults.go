// SPDX-License-Identifier: Apache-2.0

package s3

import (
	"bytes"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"time"
)

// fault is an injected failure, or a quirk of some S3 servers.
type fault struct {
	matches func(r *http.Request) bool
	wrap    func(next http.Handler) http.Handler
}

func anyRequest(*http.Request) bool      { return true }
func isPut(r *http.Request) bool         { return r.Method == http.MethodPut }
func isWrite(r *http.Request) bool       { return r.Method == http.MethodPut || r.Method == http.MethodPost }
func isConditional(r *http.Request) bool { return r.Header.Get("If-None-Match") != "" }

// createsObject reports whether a request is PutObject or CompleteMultipartUpload.
func createsObject(r *http.Request) bool {
	return isWrite(r) && r.URL.Query().Has("uploadId") == (r.Method == http.MethodPost) && !r.URL.Query().Has("uploads")
}

// faults are applied in the order of their names: the last one that triggers sees the request first.
var faults = map[string]*fault{
	// The server is down: connections are reset immediately.
	"away": {anyRequest, func(http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { resetConnection(w) })
	}},
	// The connection breaks in the middle of a write.
	"cut-write": {isPut, func(http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { readHalf(r); resetConnection(w) })
	}},
	// The server stalls in the middle of a write.
	"hang-write": {isPut, func(http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			readHalf(r)
			hang(w)
		})
	}},
	// The object is created, and the response is lost.
	"lose-answer": {createsObject, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			next.ServeHTTP(httptest.NewRecorder(), r)
			resetConnection(w)
		})
	}},
	// The connection breaks in the middle of a response.
	"cut-read": {func(r *http.Request) bool { return r.Method == http.MethodGet }, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			answer := httptest.NewRecorder()
			next.ServeHTTP(answer, r)
			maps.Copy(w.Header(), answer.Header())
			w.Header().Set("Content-Length", strconv.Itoa(answer.Body.Len()))
			w.WriteHeader(answer.Code)
			_, _ = w.Write(answer.Body.Bytes()[:answer.Body.Len()/2])
			_ = http.NewResponseController(w).Flush()
			resetConnection(w)
		})
	}},
	// The server is 50 ms away. It acts only when it has the whole request.
	"distant": {anyRequest, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			const roundTrip = 50 * time.Millisecond
			if r.Header.Get("Expect") != "" {
				time.Sleep(roundTrip)
			}
			body, err := io.ReadAll(r.Body)
			if err != nil {
				return
			}
			r.Body = io.NopCloser(bytes.NewReader(body))
			time.Sleep(roundTrip)
			next.ServeHTTP(w, r)
		})
	}},
	"slow-down": {anyRequest, respondWithError(http.StatusServiceUnavailable, "SlowDown",
		"Please reduce your request rate.")},
	// Deleting is not allowed.
	"keep": {func(r *http.Request) bool { return r.Method == http.MethodDelete },
		respondWithError(http.StatusForbidden, "AccessDenied", "Access Denied")},
	// The key may only read.
	"read-only": {isWrite, respondWithError(http.StatusForbidden, "AccessDenied", "Access Denied")},
	// Some servers ignore If-None-Match, and others reject it.
	"ignore-conditions": {isConditional, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter,
			r *http.Request) {
			r.Header.Del("If-None-Match")
			next.ServeHTTP(w, r)
		})
	}},
	"refuse-conditions": {isConditional, respondWithError(http.StatusNotImplemented, "NotImplemented",
		"A header you provided implies functionality that is not implemented")},
	// The server's clock is 17 minutes ahead.
	"clock": {anyRequest, func(http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Date", time.Now().Add(17*time.Minute).UTC().Format(http.TimeFormat))
			writeError(w, http.StatusForbidden, "RequestTimeTooSkewed",
				"The difference between the request time and the current time is too large.", "")
		})
	}},
}

func faultNames() []string { return slices.Sorted(maps.Keys(faults)) }

// respondWithError returns a middleware that answers every request with an S3 error.
func respondWithError(status int, code, text string) func(http.Handler) http.Handler {
	return func(http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { writeError(w, status, code, text, "") })
	}
}

// resetConnection resets the connection without a response.
func resetConnection(w http.ResponseWriter) {
	c, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	_ = c.Close()
}

// hang holds a connection until its client gives up.
func hang(w http.ResponseWriter) {
	c, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	// A client that waits sends nothing, and one that still writes is not read.
	time.AfterFunc(time.Minute, func() { _ = c.Close() })
}
