// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

const (
	sumHeader    = "X-Amz-Meta-Sum"
	writerHeader = "X-Amz-Meta-Writer" // a random word: whose object is there, if the answer to a write was lost

	partSize = 8 << 20 // the memory that a Put takes; S3 wants at least 5 MB
	maxParts = 10_000  // S3 takes no more
)

// partSizeFor is the size of the parts of an object: some stores want all but the last to be equal.
func partSizeFor(size, least int64) int64 {
	return max(least, (size+maxParts-1)/maxParts)
}

func (s *s3Bucket) Put(ctx context.Context, key string, r io.Reader, o Options) error {
	err := checkKey(key)
	if err == nil {
		err = checkSum(o.Sum)
	}
	if err == nil {
		err = s.put(ctx, key, r, o)
	}
	return s.wrapError("write", key, err)
}

func (s *s3Bucket) put(ctx context.Context, key string, r io.Reader, o Options) error {
	// Some stores refuse If-None-Match, and some ignore it: so somebody looks first in any case.
	if err := s.checkAbsent(ctx, key, o.Once); err != nil {
		return err
	}
	buffer, _ := s.buffers.Get().([]byte)
	if size := partSizeFor(o.Size, s.minPartSize); int64(len(buffer)) != size {
		buffer = make([]byte, size)
	}
	defer s.buffers.Put(buffer) //nolint:staticcheck // a slice's header costs nothing beside 8 MB
	in := &partReader{r: bufio.NewReader(contextReader{ctx, r}), size: o.Size}
	part, last, err := in.next(buffer)
	if err != nil {
		return err
	}
	w := write{key: key, once: o.Once, header: http.Header{writerHeader: {rand.Text()}}}
	if o.Sum != "" {
		w.header.Set(sumHeader, o.Sum)
	}
	if last {
		return s.commit(ctx, w, call{name: "PutObject", method: http.MethodPut, key: key, header: w.header.Clone(), body: part}, nil)
	}
	return s.putMultipart(ctx, w, in, buffer)
}

// checkAbsent returns ErrExists if somebody has the key already.
func (s *s3Bucket) checkAbsent(ctx context.Context, key string, once bool) error {
	if !once {
		return nil
	}
	_, err := s.head(ctx, key, false)
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	if err == nil {
		err = ErrExists
	}
	return err
}

// partReader cuts a stream into parts, and counts.
type partReader struct {
	r       *bufio.Reader
	size, n int64
}

// next fills the buffer, and says whether that was the end.
func (s *partReader) next(buffer []byte) ([]byte, bool, error) {
	n, err := io.ReadFull(s.r, buffer)
	s.n += int64(n)
	if err == nil {
		_, err = s.r.Peek(1)
	}
	last := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	if err != nil && !last {
		return nil, false, err
	}
	if s.size > 0 && (last && s.n != s.size || !last && s.n >= s.size) {
		if !last {
			s.n++ // there is more, and nobody counts it
		}
		return nil, false, wrongSize(s.n, s.size)
	}
	return buffer[:n], last, nil
}

// write is what makes an object, whichever request does it in the end.
type write struct {
	key    string
	once   bool
	header http.Header
}

// commit sends the request with which an object comes into being.
func (s *s3Bucket) commit(ctx context.Context, w write, c call, out any) error {
	conditional := w.once && !s.loc.unconditional && !s.noConditionals.Load()
	if conditional {
		c.header.Set("If-None-Match", "*")
	}
	err := s.ask(ctx, c, out)
	var f *responseError
	if !errors.As(err, &f) {
		return err
	}
	switch {
	case conditional && f.status == http.StatusNotImplemented:
		s.noConditionals.Store(true)
		c.header.Del("If-None-Match")
		return s.commit(ctx, w, c, out)
	case f.status == http.StatusPreconditionFailed || f.status == http.StatusNotModified:
		err = ErrExists
	case f.Code == "NoSuchUpload":
	default:
		return err
	}
	// An earlier try may have done it, and its answer was lost.
	if answer, headErr := s.do(ctx, call{name: "HeadObject", method: http.MethodHead, key: w.key}); headErr == nil {
		_ = answer.Body.Close()
		if answer.Header.Get(writerHeader) == w.header.Get(writerHeader) {
			return nil
		}
	}
	return err
}

// done is the list of parts that an object is made of.
type done struct {
	XMLName xml.Name   `xml:"CompleteMultipartUpload"`
	Parts   []madePart `xml:"Part"`
}

type madePart struct {
	PartNumber int
	ETag       string
}

// putMultipart sends an object that does not fit into the buffer, whose first part is there.
func (s *s3Bucket) putMultipart(ctx context.Context, w write, in *partReader, buffer []byte) (err error) {
	s.abortAbandonedUploads(ctx)
	var upload struct {
		XMLName  xml.Name `xml:"InitiateMultipartUploadResult"`
		UploadID string   `xml:"UploadId"`
	}
	create := call{name: "CreateMultipartUpload", method: http.MethodPost, key: w.key, query: url.Values{"uploads": {""}}, header: w.header.Clone()}
	if err := s.ask(ctx, create, &upload); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			s.abortUpload(ctx, w.key, upload.UploadID)
		}
	}()
	var made done
	for part, last := buffer, false; ; {
		number := len(made.Parts) + 1
		if number > maxParts {
			return fmt.Errorf("the object is larger than %d GB: Put must be told its size", int64(len(buffer))*maxParts>>30)
		}
		answer, err := s.do(ctx, call{
			name: "UploadPart", method: http.MethodPut, key: w.key, body: part,
			query: url.Values{"partNumber": {strconv.Itoa(number)}, "uploadId": {upload.UploadID}},
		})
		if err != nil {
			return err
		}
		_ = answer.Body.Close()
		made.Parts = append(made.Parts, madePart{number, answer.Header.Get("ETag")})
		if last {
			break
		}
		if part, last, err = in.next(buffer); err != nil {
			return err
		}
	}
	if err := s.checkAbsent(ctx, w.key, w.once); err != nil {
		return err
	}
	text, err := xml.Marshal(made)
	if err != nil {
		return err
	}
	var whole struct {
		XMLName xml.Name `xml:"CompleteMultipartUploadResult"`
	}
	return s.commit(ctx, w, call{
		name: "CompleteMultipartUpload", method: http.MethodPost, key: w.key, query: url.Values{"uploadId": {upload.UploadID}}, header: make(http.Header), body: text,
	}, &whole)
}

// abortUpload gives back the room of an upload, also when its context is over.
func (s *s3Bucket) abortUpload(ctx context.Context, key, upload string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stallTimeout)
	defer cancel()
	answer, err := s.do(ctx, call{name: "AbortMultipartUpload", method: http.MethodDelete, key: key, query: url.Values{"uploadId": {upload}}})
	if err == nil {
		_ = answer.Body.Close()
	}
}

// abortAbandonedUploads aborts what crashes have left, once a day. No list of objects has it, but it is paid for. Some
// stores sweep by themselves, and do not say what is there.
func (s *s3Bucket) abortAbandonedUploads(ctx context.Context) {
	s.mu.Lock()
	due := time.Since(s.cleanedAt) > abandonedAfter
	if due {
		s.cleanedAt = time.Now()
	}
	s.mu.Unlock()
	if !due {
		return
	}
	var left struct {
		XMLName xml.Name `xml:"ListMultipartUploadsResult"`
		Upload  []struct {
			Key       string
			UploadID  string `xml:"UploadId"`
			Initiated time.Time
		}
	}
	if s.ask(ctx, call{name: "ListMultipartUploads", method: http.MethodGet, query: url.Values{"uploads": {""}, "prefix": {s.objectName("")}}}, &left) != nil {
		return
	}
	for _, u := range left.Upload {
		if key, ours := s.keyOf(u.Key); ours && time.Since(u.Initiated) > 2*abandonedAfter {
			s.abortUpload(ctx, key, u.UploadID)
		}
	}
}
