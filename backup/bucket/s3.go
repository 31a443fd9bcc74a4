// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// s3Bucket is a bucket on an S3-compatible server. It uses only what all of them support: payloads with a signed
// SHA-256 and an MD5, no streaming signatures or trailers, parts of equal size, and one key per delete.
type s3Bucket struct {
	loc            location
	creds          *credentials.Credentials
	transport      http.RoundTripper
	minPartSize    int64
	buffers        sync.Pool                 // part buffers for Put
	noConditionals atomic.Bool               // the server rejects If-None-Match
	heldTooLongAt  atomic.Pointer[time.Time] // when an upload last gave up waiting for an earlier one

	mu        sync.Mutex
	region    string      // as configured, or as the server has named it
	core      *minio.Core // the client for region; created on first use
	cleanedAt time.Time   // the last search for abandoned multipart uploads
}

func (s *s3Bucket) String() string {
	return strings.TrimSuffix("s3://"+s.loc.bucket+"/"+s.loc.prefix, "/")
}

// objectName returns the full name of a key in the bucket.
func (s *s3Bucket) objectName(key string) string {
	if s.loc.prefix == "" {
		return key
	}
	return s.loc.prefix + "/" + key
}

// keyOf is the inverse of objectName. It rejects foreign names, such as the folder markers of web consoles.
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

// head returns an object's metadata. An error response to HEAD has no body, so a GET fetches the reason. Without
// confirm, a plain 404 counts as a missing object, although it could be a missing bucket or no S3 server at all.
func (s *s3Bucket) head(ctx context.Context, key string, confirm bool) (Info, error) {
	object, err := s.stat(ctx, key)
	if err == nil {
		return objectInfo(key, object), nil
	}
	response, ok := errors.AsType[*responseError](err)
	if !ok {
		return Info{}, err
	}
	if response.status == http.StatusNotFound && !confirm {
		return Info{}, ErrNotFound
	}
	r, info, err := s.get(ctx, key, 0, "")
	if err != nil {
		return Info{}, err
	}
	return info, r.Close()
}

func (s *s3Bucket) stat(ctx context.Context, key string) (object minio.ObjectInfo, err error) {
	err = s.do(ctx, "HeadObject", func(ctx context.Context, a *attempt) (err error) {
		object, err = a.core.StatObject(ctx, s.loc.bucket, s.objectName(key), minio.StatObjectOptions{})
		return err
	})
	return object, err
}

func objectInfo(key string, object minio.ObjectInfo) Info {
	return Info{Key: key, Size: object.Size, Modified: object.LastModified, Sum: object.Metadata.Get(sumHeader)}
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
	// Invalid keys are the hidden objects by which writers exclude each other, or the folder markers of web consoles.
	out = slices.DeleteFunc(out, func(o Info) bool { return checkKey(o.Key) != nil })
	slices.SortFunc(out, func(a, b Info) int { return strings.Compare(a.Key, b.Key) })
	return out, nil
}

func (s *s3Bucket) list(ctx context.Context, prefix string) ([]Info, error) {
	return s.listLevels(ctx, prefix, true)
}

// listLevels retries from the last name received, so that every page has the full number of attempts.
func (s *s3Bucket) listLevels(ctx context.Context, prefix string, recursive bool) ([]Info, error) {
	op := "ListObjectsV2"
	if s.loc.listV1 {
		op = "ListObjects"
	}
	var out []Info
	opts := minio.ListObjectsOptions{
		Prefix: s.objectName(prefix), Recursive: recursive, UseV1: s.loc.listV1, FetchOwner: new(false),
	}
	err := s.do(ctx, op, func(ctx context.Context, a *attempt) error {
		a.listing = true
		for object := range a.core.ListObjectsIter(ctx, s.loc.bucket, opts) {
			if minio.ToErrorResponse(object.Err).Code == minio.NotImplemented && a.status == http.StatusOK {
				return errListStuck // truncated, without a continuation token
			}
			if object.Err != nil {
				return object.Err
			}
			opts.StartAfter, a.progressed = object.Key, true
			if key, ours := strings.CutPrefix(object.Key, s.objectName("")); ours {
				out = append(out, Info{Key: key, Size: object.Size, Modified: object.LastModified})
			}
		}
		return ctx.Err() // the iterator ends silently then, which must not pass for a complete listing
	})
	return out, err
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
	err := s.do(ctx, "DeleteObject", func(ctx context.Context, a *attempt) error {
		return a.core.RemoveObject(ctx, s.loc.bucket, s.objectName(key), minio.RemoveObjectOptions{})
	})
	e, ok := errors.AsType[*responseError](err)
	switch {
	case !ok:
		return err
	case e.Code == "NoSuchKey":
		return nil
	case e.Code == "AccessDenied", e.Code == "MethodNotAllowed", // servers have no common code for an object lock
		strings.Contains(e.Code, "Lock"), strings.Contains(e.Message, "WORM"):
		return fmt.Errorf("%w: %w", ErrForbidden, err)
	}
	return err
}
