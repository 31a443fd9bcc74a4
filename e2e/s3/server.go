// SPDX-License-Identifier: Apache-2.0

package s3

import (
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3afero"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// Options configure a Server.
type Options struct {
	Bucket        string
	Dir           string // directory for the objects; empty: in memory
	KeyID, Secret string // empty: no authentication
	Region        string // the region that signatures must name; empty: any
	AnyClock      bool   // accept requests of any date, as from a simulated clock
}

// Server is an S3 server with one bucket.
type Server struct {
	Options
	backend gofakes3.Backend
	store   http.Handler

	mu     sync.Mutex
	faults map[string]int // how many more requests each affects; negative: all
	seen   []string
}

// New creates a server, reusing the objects in Dir if there are any.
func New(o Options) (*Server, error) {
	var backend gofakes3.Backend = s3mem.New()
	if o.Dir != "" {
		if err := os.MkdirAll(o.Dir, 0o755); err != nil {
			return nil, err
		}
		fs, err := s3afero.FsPath(o.Dir, 0)
		if err != nil {
			return nil, err
		}
		if backend, err = s3afero.MultiBucket(fs); err != nil {
			return nil, err
		}
	}
	if err := backend.CreateBucket(o.Bucket); err != nil && !gofakes3.IsAlreadyExists(err) {
		return nil, fmt.Errorf("make bucket %s: %w", o.Bucket, err)
	}
	options := []gofakes3.Option{gofakes3.WithoutVersioning()}
	if o.AnyClock {
		options = append(options, gofakes3.WithTimeSkewLimit(0))
	}
	return &Server{Options: o, backend: backend, store: gofakes3.New(backend, options...).Server(), faults: make(map[string]int)}, nil
}

// Object returns an object as it is stored.
func (s *Server) Object(key string) ([]byte, error) {
	o, err := s.backend.GetObject(s.Bucket, key, nil)
	if err != nil {
		return nil, err
	}
	defer o.Contents.Close()
	return io.ReadAll(o.Contents)
}

// Requests returns the requests since the last call, as "PUT /bucket/key".
func (s *Server) Requests() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen := s.seen
	s.seen = nil
	return seen
}

// Fault injects a fault into the next times matching requests. A negative count means all, and zero clears the fault.
func (s *Server) Fault(name string, times int) error {
	if faults[name] == nil {
		return fmt.Errorf("no fault %q: there are %s", name, strings.Join(faultNames(), ", "))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults[name] = times
	return nil
}

// triggers reports whether a fault is active, and counts one use.
func (s *Server) triggers(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	left := s.faults[name]
	if left > 0 {
		s.faults[name]--
	}
	return left != 0
}

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if strings.HasPrefix(r.URL.Path, "/-/") {
		s.control(w, r)
		return
	}
	s.mu.Lock()
	s.seen = append(s.seen, r.Method+" "+r.URL.Path)
	s.mu.Unlock()
	next := s.store
	for _, name := range faultNames() {
		if f := faults[name]; f.matches(r) && s.triggers(name) {
			next = f.wrap(next)
		}
	}
	if code, text := s.checkSignature(r); code != "" {
		writeError(w, http.StatusForbidden, code, text, s.Region)
		return
	}
	next.ServeHTTP(w, r)
}

// control answers POST /-/FAULT?times=3.
func (s *Server) control(w http.ResponseWriter, r *http.Request) {
	times := -1
	var err error
	if text := r.URL.Query().Get("times"); text != "" {
		times, err = strconv.Atoi(text)
	}
	if err == nil {
		err = s.Fault(strings.TrimPrefix(r.URL.Path, "/-/"), times)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
}

// writeError writes an S3 error response.
func writeError(w http.ResponseWriter, status int, code, text, region string) {
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	_ = xml.NewEncoder(w).Encode(struct {
		XMLName xml.Name `xml:"Error"`
		Code    string
		Message string
		Region  string `xml:",omitempty"`
	}{Code: code, Message: text, Region: region})
}

// readHalf reads half of a request's body.
func readHalf(r *http.Request) {
	_, _ = io.CopyN(io.Discard, r.Body, r.ContentLength/2)
}
