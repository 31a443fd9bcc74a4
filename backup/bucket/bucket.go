// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"time"
)

// Backups go to an S3 bucket or to a directory, and the code above this package does not know which. Both implement
// Bucket with the same guarantees: an object appears whole or not at all, and a failure never looks like a missing
// object, which a restore would take for the end of the WAL. Open wraps either in a layer that encrypts with age.

// Info is the metadata of an object.
type Info struct {
	Key      string
	Size     int64
	Modified time.Time
	Sum      string // Options.Sum of the Put; not set by List
}

// Options control a Put.
type Options struct {
	Once bool   // fail with ErrExists rather than overwrite; simultaneous writers may all succeed only if they have one Sum, or none
	Sum  string // an opaque checksum, stored with the object and returned by Head and Get
	Size int64  // the exact length, or 0 if not known

	Private bool  // encrypt it, if the bucket has a key
	Confirm bool  // fail unless the store then shows the object at its full size
	Turn    *Turn // the object does not appear before those of earlier turns
}

// Bucket is an object store. It is safe for concurrent use.
type Bucket interface {
	// Put stores an object atomically: no reader ever sees a part of it. r is read once.
	Put(ctx context.Context, key string, r io.Reader, o Options) error
	// Get reads an object, or returns ErrNotFound.
	Get(ctx context.Context, key string) (io.ReadCloser, Info, error)
	// Head returns an object's metadata, or ErrNotFound.
	Head(ctx context.Context, key string) (Info, error)
	// List returns all objects whose keys begin with prefix, sorted by key.
	List(ctx context.Context, prefix string) ([]Info, error)
	// Delete removes objects; a missing one is not an error. It returns ErrForbidden for an object lock or a missing
	// permission.
	Delete(ctx context.Context, keys ...string) error
	// String returns the address, without secrets.
	String() string
}

// These errors are wrapped: use errors.Is.
var (
	ErrNotFound  = errors.New("no such object")
	ErrExists    = errors.New("the object exists already")
	ErrForbidden = errors.New("not allowed")
	ErrContended = errors.New("another writer has begun to store different content") // with Options.Once
)

// Credentials give access to a bucket and its objects.
type Credentials struct {
	KeyID, Secret, Token string // the S3 access key; if empty, the IAM role of the instance, task or pod is used
	AgeKeys              string // see parseKeys; if empty, nothing is encrypted
}

// Open parses an address, s3://BUCKET/PREFIX?endpoint=HOST or file:///DIRECTORY. It does not connect.
func Open(address string, c Credentials) (Bucket, error) {
	keys, err := parseKeys(c.AgeKeys)
	if err != nil {
		return nil, fmt.Errorf("PGQUORUM_BACKUP_KEY %w", err)
	}
	b, err := openStore(address, c)
	if err != nil {
		return nil, err
	}
	return encrypted{b, keys}, nil
}

func openStore(address string, c Credentials) (Bucket, error) {
	p, err := parseAddress(address)
	if err != nil {
		return nil, err
	}
	if p.dir != "" {
		return &dirBucket{root: p.dir}, nil
	}
	if (c.KeyID == "") != (c.Secret == "") { // the server would only answer AccessDenied
		return nil, errors.New("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY are both required, but only one of them is set")
	}
	return newS3(p, c), nil
}

// checkKey rejects keys that only one kind of bucket could store, so that both accept the same keys.
func checkKey(key string) error {
	if key == "" || path.Clean("/"+key) != "/"+key || strings.HasPrefix(key, ".") || strings.Contains(key, "/.") ||
		strings.ContainsAny(key, "\\\x00\n") {
		return fmt.Errorf("%q is not a valid object key: names separated by slashes, none of which begins with a dot", key)
	}
	return nil
}

// checkPrefix rejects a prefix that no valid key has.
func checkPrefix(prefix string) error {
	if prefix == "" {
		return nil
	}
	return checkKey(strings.TrimSuffix(prefix, "/"))
}

// checkSum rejects a checksum that would not survive a round trip through an S3 metadata header.
func checkSum(sum string) error {
	if strings.ContainsFunc(sum, func(r rune) bool { return r <= ' ' || r > '~' }) || len(sum) > 1024 {
		return fmt.Errorf("%q is not a valid checksum: up to 1024 ASCII characters without spaces", sum)
	}
	return nil
}

func wrongSize(got, want int64) error {
	return fmt.Errorf("the object should have %d bytes, but its source returned %d", want, got)
}
