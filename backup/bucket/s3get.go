// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/minio/minio-go/v7"
)

func (s *s3Bucket) Get(ctx context.Context, key string) (io.ReadCloser, Info, error) {
	if err := checkKey(key); err != nil {
		return nil, Info{}, s.wrapError("read", key, err)
	}
	r, info, err := s.get(ctx, key, 0, "")
	if err != nil {
		return nil, Info{}, s.wrapError("read", key, err)
	}
	return r, info, nil
}

// get reads an object from an offset on. With an etag, it fails if the object has been replaced.
func (s *s3Bucket) get(ctx context.Context, key string, offset int64, etag string) (*resumingReader, Info, error) {
	var opts minio.GetObjectOptions
	if offset > 0 {
		opts.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	if etag != "" {
		opts.Set("If-Match", etag)
	}
	r := &resumingReader{s: s, ctx: ctx, key: key}
	var info Info
	var partial bool
	err := s.do(ctx, "GetObject", func(ctx context.Context, a *attempt) error {
		body, object, header, err := a.core.GetObject(ctx, s.loc.bucket, s.objectName(key), opts)
		r.r, r.etag = body, header.Get("ETag")
		info, partial = objectInfo(key, object), a.status == http.StatusPartialContent
		return err
	})
	if e, ok := errors.AsType[*responseError](err); ok && e.Code == "NoSuchKey" {
		return nil, Info{}, ErrNotFound
	}
	if err != nil {
		return nil, Info{}, err
	}
	if offset > 0 && !partial {
		return nil, Info{}, errors.Join(errors.New("cannot resume the download: the server ignores Range"), r.Close())
	}
	return r, info, nil
}

// resumingReader is the content of an object. A restore reads one long stream that it cannot rewind, so after a broken
// connection the download resumes at the same offset.
type resumingReader struct {
	s        *s3Bucket
	ctx      context.Context // that of Get
	key      string
	etag     string
	offset   int64
	r        io.ReadCloser
	failures int // consecutive connections that broke without delivering a byte
}

func (b *resumingReader) Read(p []byte) (int, error) {
	n, err := b.r.Read(p)
	b.offset += int64(n)
	if n > 0 {
		b.failures = 0
	}
	if err == nil || errors.Is(err, io.EOF) {
		return n, err
	}
	b.failures++
	if b.failures < len(retryDelays) && b.ctx.Err() == nil && b.etag != "" {
		next, _, resumeErr := b.s.get(b.ctx, b.key, b.offset, b.etag)
		if resumeErr == nil {
			_ = b.r.Close()
			b.r = next.r
			return n, nil
		}
		err = resumeErr
	}
	return n, b.s.wrapError("read", b.key, b.s.explainNetworkError(err))
}

func (b *resumingReader) Close() error { return b.r.Close() }
