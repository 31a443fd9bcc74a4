// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bufio"
	"bytes"
	"context"
	"crypto/md5"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// Put takes a stream whose length may be unknown, and that can be read only once. So it is buffered in parts, each of
// which can be hashed and sent again. An object that fits into one part takes one PutObject, and any other a multipart
// upload. Either way one last request, the commit, makes it visible. Two options act there: Once forbids replacing an
// object, and a Turn holds the commit back until the objects before it exist.

const (
	sumHeader    = "X-Amz-Meta-Sum"
	writerHeader = "X-Amz-Meta-Writer" // a random ID, by which a Put recognises its own object after a lost response

	partSize    = 8 << 20 // S3 requires at least 5 MB
	maxParts    = 10_000  // the limit of S3
	partsAtOnce = 4       // times partSize, the memory that a large Put takes
)

// partSizeFor returns the part size for an object. Some servers require all parts but the last to be equal.
func partSizeFor(size, minSize int64) int64 {
	return max(minSize, (size+maxParts-1)/maxParts)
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
	// An object that exists is not sent at all.
	if err := s.checkAbsent(ctx, key, o.Once); err != nil {
		return err
	}
	buffer := s.takeBuffer(partSizeFor(o.Size, s.minPartSize))
	defer s.returnBuffer(buffer)
	in := &partReader{r: bufio.NewReader(contextReader{ctx, r}), size: o.Size}
	part, last, err := in.next(buffer)
	if err != nil {
		return err
	}
	u := upload{key: key, once: o.Once, turn: o.Turn, metadata: map[string]string{writerHeader: rand.Text()}}
	if o.Sum != "" {
		u.metadata[sumHeader] = o.Sum
	}
	if !last {
		return s.putMultipart(ctx, u, in, buffer)
	}
	// Some servers ignore If-None-Match, so commitOnce may first store an intent: a small object by which two writers
	// of one key notice each other (s3once.go).
	return s.commitOnce(ctx, u, "PutObject", s.putObject(u, part))
}

func (s *s3Bucket) takeBuffer(size int64) []byte {
	if buffer, _ := s.buffers.Get().([]byte); int64(len(buffer)) == size {
		return buffer
	}
	return make([]byte, size)
}

func (s *s3Bucket) returnBuffer(buffer []byte) {
	s.buffers.Put(buffer) //nolint:staticcheck // a slice's header costs nothing beside 8 MB
}

func (s *s3Bucket) putObject(u upload, payload []byte) commitFunc {
	md5Sum, shaSum := payloadHashes(payload)
	return func(ctx context.Context, a *attempt, opts minio.PutObjectOptions) error {
		// Despite its name, DisableContentSha256 only turns off the streaming signature: shaSum is signed.
		opts.UserMetadata, opts.DisableContentSha256 = u.metadata, true
		body, err := s.bodyInTurn(ctx, u.turn, payload)
		if err == nil {
			_, err = a.core.PutObject(ctx, s.loc.bucket, s.objectName(u.key), body, int64(len(payload)), md5Sum, shaSum, opts)
		}
		return err
	}
}

// payloadHashes returns the values of Content-MD5, which a bucket with object lock requires, and X-Amz-Content-Sha256.
func payloadHashes(payload []byte) (md5Base64, sha256Hex string) {
	if len(payload) > 0 {
		sum := md5.Sum(payload)
		md5Base64 = base64.StdEncoding.EncodeToString(sum[:])
	}
	sum := sha256.Sum256(payload)
	return md5Base64, hex.EncodeToString(sum[:])
}

// checkAbsent returns ErrExists if once is set and the object exists.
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

// partReader cuts a stream into parts, and checks its expected size.
type partReader struct {
	r       *bufio.Reader
	size, n int64
}

// next fills the buffer, and reports whether that is the last part.
func (s *partReader) next(buffer []byte) ([]byte, bool, error) {
	var n int
	var err error
	for n < len(buffer) && err == nil { // io.ReadFull's ErrUnexpectedEOF could not be told from that of the source
		var read int
		read, err = s.r.Read(buffer[n:])
		n += read
	}
	s.n += int64(n)
	if err == nil {
		_, err = s.r.Peek(1)
	}
	last := err == io.EOF // not errors.Is: the error of a broken source may wrap it
	if err != nil && !last {
		return nil, false, err
	}
	if s.size > 0 && ((last && s.n != s.size) || (!last && s.n >= s.size)) {
		if !last {
			s.n++ // at least one more byte
		}
		return nil, false, wrongSize(s.n, s.size)
	}
	return buffer[:n], last, nil
}

// upload is an object being written, in one request or in parts.
type upload struct {
	key      string
	once     bool
	turn     *Turn
	metadata map[string]string
}

// commitFunc sends PutObject or CompleteMultipartUpload. opts carries the precondition, if any.
type commitFunc func(ctx context.Context, a *attempt, opts minio.PutObjectOptions) error

// commit sends the request that makes an object visible.
func (s *s3Bucket) commit(ctx context.Context, u upload, op string, send commitFunc) error {
	var opts minio.PutObjectOptions
	// If-None-Match is left out if the address turns it off, or the server has rejected it before.
	conditional := u.once && !s.loc.unconditional && !s.noConditionals.Load()
	if conditional {
		opts.SetMatchETagExcept("*")
	}
	err := s.do(ctx, op, func(ctx context.Context, a *attempt) error { return send(ctx, a, opts) })
	e, ok := errors.AsType[*responseError](err)
	switch {
	case err == nil:
		u.turn.Done() // the next need not wait for the intent's deletion
		return nil
	case !ok:
		return err
	case conditional && (e.status == http.StatusNotImplemented || e.Code == minio.NotImplemented): // Google: 400
		s.noConditionals.Store(true)
		return s.commit(ctx, u, op, send)
	case e.status == http.StatusPreconditionFailed || e.status == http.StatusNotModified:
		err = ErrExists
	case e.Code != "NoSuchUpload":
		if conditional && e.advice == "" && !isRetryable(e) {
			e.advice = "if the server does not support If-None-Match, write &conditional=off in the address"
		}
		return err
	}
	// An earlier attempt may have succeeded although its response was lost.
	object, statErr := s.stat(ctx, u.key)
	if statErr == nil && object.Metadata.Get(writerHeader) == u.metadata[writerHeader] {
		return nil
	}
	return err
}

// putMultipart uploads an object that is larger than the buffer, which holds its first part.
func (s *s3Bucket) putMultipart(ctx context.Context, u upload, in *partReader, buffer []byte) (err error) {
	s.abortAbandonedUploads(ctx)
	var id string
	name := s.objectName(u.key)
	if err := s.do(ctx, "CreateMultipartUpload", func(ctx context.Context, a *attempt) (err error) {
		id, err = a.core.NewMultipartUpload(ctx, s.loc.bucket, name, minio.PutObjectOptions{UserMetadata: u.metadata})
		if err == nil && id == "" {
			return errNotS3
		}
		return err
	}); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			s.abortUpload(ctx, u.key, id)
		}
	}()
	parts, err := s.putParts(ctx, name, id, in, buffer)
	if err == nil {
		err = u.turn.Wait(ctx)
	}
	if err != nil {
		return err
	}
	complete := func(ctx context.Context, a *attempt, opts minio.PutObjectOptions) error {
		_, err := a.core.CompleteMultipartUpload(ctx, s.loc.bucket, name, id, parts, opts)
		return err
	}
	return s.commitOnce(ctx, u, "CompleteMultipartUpload", complete)
}

// putParts uploads the first part, and those that it reads meanwhile, several at a time.
func (s *s3Bucket) putParts(ctx context.Context, name, id string, in *partReader, first []byte) ([]minio.CompletePart, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	free := make(chan []byte, partsAtOnce) // buffers that no upload uses; waiting for one limits the uploads
	var uploads sync.WaitGroup
	var results []*minio.CompletePart
	start := func(payload []byte) {
		part := &minio.CompletePart{}
		results = append(results, part)
		number := len(results)
		uploads.Go(func() {
			var err error
			if *part, err = s.putPart(ctx, name, id, number, payload); err != nil {
				fail(err)
			}
			free <- payload[:len(first)]
		})
	}
	start(first)
	for buffers, last := 1, false; !last && ctx.Err() == nil; {
		if len(free) == 0 && buffers < partsAtOnce { // only a store that is slower than the source costs memory
			extra := s.takeBuffer(int64(len(first)))
			defer s.returnBuffer(extra)
			buffers++
			free <- extra
		}
		payload, end, err := in.next(<-free)
		last = end
		switch {
		case err != nil:
			fail(err)
		case len(results) == maxParts:
			fail(fmt.Errorf("the object is larger than %s: Put needs its size", bytesize.Format(int64(len(first))*maxParts)))
		default:
			start(payload)
		}
	}
	uploads.Wait()
	parts := make([]minio.CompletePart, len(results))
	for i, part := range results {
		parts[i] = *part
	}
	return parts, context.Cause(ctx)
}

func (s *s3Bucket) putPart(ctx context.Context, name, id string, number int, payload []byte) (minio.CompletePart, error) {
	opts := minio.PutObjectPartOptions{DisableContentSha256: true}
	opts.Md5Base64, opts.Sha256Hex = payloadHashes(payload)
	var part minio.ObjectPart
	err := s.do(ctx, "UploadPart", func(ctx context.Context, a *attempt) (err error) {
		part, err = a.core.PutObjectPart(ctx, s.loc.bucket, name, id, number,
			bytes.NewReader(payload), int64(len(payload)), opts)
		return err
	})
	return minio.CompletePart{PartNumber: number, ETag: part.ETag}, err
}

// abortUpload frees the parts of a multipart upload, even if ctx has ended.
func (s *s3Bucket) abortUpload(ctx context.Context, key, id string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stallTimeout)
	defer cancel()
	_ = s.do(ctx, "AbortMultipartUpload", func(ctx context.Context, a *attempt) error {
		return a.core.AbortMultipartUpload(ctx, s.loc.bucket, s.objectName(key), id)
	})
}

// abortAbandonedUploads aborts, once a day, the multipart uploads left by crashes. They appear in no object listing,
// but are billed. Errors are ignored: some servers expire uploads themselves and cannot list them.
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
	var found minio.ListMultipartUploadsResult
	if s.do(ctx, "ListMultipartUploads", func(ctx context.Context, a *attempt) (err error) {
		found, err = a.core.ListMultipartUploads(ctx, s.loc.bucket, s.objectName(""), "", "", "", 0)
		return err
	}) != nil {
		return
	}
	for _, u := range found.Uploads {
		if key, ours := s.keyOf(u.Key); ours && time.Since(u.Initiated) > 2*abandonedAfter {
			s.abortUpload(ctx, key, u.UploadID)
		}
	}
}
