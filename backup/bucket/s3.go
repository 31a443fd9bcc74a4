// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// s3Bucket is a bucket of any store that speaks S3. It uses what all of them have: requests with a signed SHA-256 and
// an MD5, no trailers, parts of one size, keys deleted one by one.
type s3Bucket struct {
	loc            location
	creds          *credentials.Credentials
	client         *http.Client
	minPartSize    int64       // the least size of a part
	buffers        sync.Pool   // buffers for Put
	noConditionals atomic.Bool // the store refuses If-None-Match

	mu        sync.Mutex
	region    string    // as the store wants it
	cleanedAt time.Time // when somebody last looked for abandoned uploads
}

func (s *s3Bucket) String() string {
	return strings.TrimSuffix("s3://"+s.loc.bucket+"/"+s.loc.prefix, "/")
}

// objectName is where an object is in the bucket.
func (s *s3Bucket) objectName(key string) string {
	if s.loc.prefix == "" {
		return key
	}
	return s.loc.prefix + "/" + key
}

// keyOf is the key of an object of the bucket, if it is one of ours. Consoles make objects that stand for directories.
func (s *s3Bucket) keyOf(path string) (string, bool) {
	key, found := strings.CutPrefix(path, s.objectName(""))
	return key, found && checkKey(key) == nil
}

func (s *s3Bucket) wrapError(verb, key string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s %s in %s: %w", verb, key, s, err)
}

func (s *s3Bucket) Head(ctx context.Context, key string) (Info, error) {
	err := checkKey(key)
	var info Info
	if err == nil {
		info, err = s.head(ctx, key, true)
	}
	return info, s.wrapError("stat", key, err)
}

// head looks for an object. A no to HEAD comes without a text, so GET is asked for the reason. That an object is not
// there needs no reason, unless somebody must be sure: it could be the bucket, or something else than a store that
// answers.
func (s *s3Bucket) head(ctx context.Context, key string, sure bool) (Info, error) {
	answer, err := s.do(ctx, call{name: "HeadObject", method: http.MethodHead, key: key})
	if err == nil {
		return objectInfo(key, answer), answer.Body.Close()
	}
	var f *responseError
	if !errors.As(err, &f) {
		return Info{}, err
	}
	if f.status == http.StatusNotFound && !sure {
		return Info{}, ErrNotFound
	}
	r, info, err := s.get(ctx, key, 0, "")
	if err != nil {
		return Info{}, err
	}
	return info, r.Close()
}

// objectInfo reads the headers of an object.
func objectInfo(key string, answer *http.Response) Info {
	modified, _ := http.ParseTime(answer.Header.Get("Last-Modified"))
	return Info{Key: key, Size: answer.ContentLength, Modified: modified, Sum: answer.Header.Get(sumHeader)}
}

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

// get reads an object from some byte on, if it is still the one with that tag.
func (s *s3Bucket) get(ctx context.Context, key string, from int64, tag string) (*resumingReader, Info, error) {
	header := make(http.Header)
	if from > 0 {
		header.Set("Range", fmt.Sprintf("bytes=%d-", from))
	}
	if tag != "" {
		header.Set("If-Match", tag)
	}
	answer, err := s.do(ctx, call{name: "GetObject", method: http.MethodGet, key: key, header: header})
	var f *responseError
	if errors.As(err, &f) && f.Code == "NoSuchKey" {
		return nil, Info{}, ErrNotFound
	}
	if err != nil {
		return nil, Info{}, err
	}
	if from > 0 && answer.StatusCode != http.StatusPartialContent {
		return nil, Info{}, errors.Join(errors.New("the store does not go on where a connection broke"), answer.Body.Close())
	}
	b := &resumingReader{s: s, ctx: ctx, key: key, etag: answer.Header.Get("ETag"), r: answer.Body}
	return b, objectInfo(key, answer), nil
}

// resumingReader is the content of an object. A restore reads it as one long stream that cannot begin anew, so when a
// connection breaks the next one goes on from there.
type resumingReader struct {
	s        *s3Bucket
	ctx      context.Context // that of Get
	key      string
	etag     string
	offset   int64
	r        io.ReadCloser
	failures int // connections that broke without a byte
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
	if b.failures++; b.failures < len(retryDelays) && b.ctx.Err() == nil && b.etag != "" {
		next, _, againErr := b.s.get(b.ctx, b.key, b.offset, b.etag)
		if againErr == nil {
			_ = b.r.Close()
			b.r = next.r
			return n, nil
		}
		err = againErr
	}
	return n, b.s.wrapError("read", b.key, b.s.explainNetworkError(err))
}

func (b *resumingReader) Close() error { return b.r.Close() }

// listing is a page of either version of ListObjects.
type listing struct {
	XMLName               xml.Name `xml:"ListBucketResult"`
	IsTruncated           bool
	NextContinuationToken string
	Contents              []struct {
		Key          string
		Size         int64
		LastModified time.Time
	}
}

func (s *s3Bucket) List(ctx context.Context, prefix string) ([]Info, error) {
	err := checkPrefix(prefix)
	var out []Info
	if err == nil {
		out, err = s.list(ctx, prefix)
	}
	if err != nil {
		return nil, s.wrapError("list", cmp.Or(prefix, "all"), err)
	}
	slices.SortFunc(out, func(a, b Info) int { return strings.Compare(a.Key, b.Key) })
	return out, nil
}

func (s *s3Bucket) list(ctx context.Context, prefix string) ([]Info, error) {
	var out []Info
	c := call{name: "ListObjectsV2", method: http.MethodGet, query: url.Values{"list-type": {"2"}, "prefix": {s.objectName(prefix)}}}
	if s.loc.listV1 {
		c.name = "ListObjects"
		c.query.Del("list-type")
	}
	for {
		var page listing
		if err := s.ask(ctx, c, &page); err != nil {
			return nil, err
		}
		for _, o := range page.Contents {
			if key, ours := s.keyOf(o.Key); ours {
				out = append(out, Info{Key: key, Size: o.Size, Modified: o.LastModified})
			}
		}
		next, name := page.NextContinuationToken, "continuation-token"
		if s.loc.listV1 && len(page.Contents) > 0 {
			next, name = page.Contents[len(page.Contents)-1].Key, "marker"
		}
		if !page.IsTruncated {
			return out, nil
		}
		if next == "" || next == c.query.Get(name) {
			return nil, fmt.Errorf("%s on %s: the store has more objects and does not say how to go on: try &list=1 or &list=2 in the address", c.name, s.loc.host(""))
		}
		c.query.Set(name, next)
	}
}

func (s *s3Bucket) Delete(ctx context.Context, keys ...string) error {
	for _, key := range keys {
		err := checkKey(key)
		if err == nil {
			err = s.delete(ctx, key)
		}
		if err != nil {
			return s.wrapError("delete", key, err)
		}
	}
	return nil
}

func (s *s3Bucket) delete(ctx context.Context, key string) error {
	answer, err := s.do(ctx, call{name: "DeleteObject", method: http.MethodDelete, key: key})
	if err == nil {
		return answer.Body.Close()
	}
	var f *responseError
	if !errors.As(err, &f) {
		return err
	}
	if f.Code == "NoSuchKey" {
		return nil
	}
	// There is no common word for "locked": the stores say it in the code, in the text, or not at all.
	if f.Code == "AccessDenied" || f.Code == "MethodNotAllowed" || strings.Contains(f.Code, "Lock") || strings.Contains(f.Message, "WORM") {
		return fmt.Errorf("%w: %w", ErrForbidden, err)
	}
	return err
}
