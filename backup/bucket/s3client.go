// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/pgquorum/pgquorum/internal/poll"
)

// minio-go signs and encodes the requests, but its own retries, region lookup and choice of endpoint do not suit every
// S3-compatible server. So they are turned off, and every operation runs through s3Bucket.do. That makes one attempt at
// a time, follows the region that an error names, and repeats what may be a passing failure.

// retryDelays are the waits between the attempts of one request. Callers retry too, but must restart the whole object.
var retryDelays = []time.Duration{200 * time.Millisecond, time.Second, 5 * time.Second}

type longRetryKey struct{}

// WithLongRetry makes requests retry for at least three minutes. It is for transfers of hours, which would otherwise have to
// start over.
func WithLongRetry(ctx context.Context) context.Context {
	return context.WithValue(ctx, longRetryKey{}, true)
}

func retryDelaysFor(ctx context.Context) []time.Duration {
	if ctx.Value(longRetryKey{}) == nil {
		return retryDelays
	}
	return slices.Concat(retryDelays, slices.Repeat(retryDelays[len(retryDelays)-1:], 35))
}

func newS3(loc location, c Credentials) *s3Bucket {
	creds := credentials.NewStaticV4(c.KeyID, c.Secret, c.Token)
	if c.KeyID == "" {
		creds = credentials.New(&credentials.IAM{Client: &http.Client{Timeout: 2 * time.Second}})
	}
	return &s3Bucket{
		loc: loc, creds: creds, transport: newTransport(loc), minPartSize: partSize, region: loc.initialRegion(),
	}
}

// initialRegion returns the region to try first. Most providers have it in the endpoint, as s3.REGION.example.com, or
// ignore it; the others name the right one in their error.
func (p location) initialRegion() string {
	labels := strings.Split(p.endpoint, ".")
	if p.region == "" && len(labels) > 3 && labels[0] == "s3" {
		return labels[1]
	}
	if p.region == "" {
		return "us-east-1"
	}
	return p.region
}

// host returns the endpoint. Without one that is AWS, which has one per region.
func (p location) host(region string) string {
	if p.endpoint != "" {
		return p.endpoint
	}
	if region == "" {
		return "amazonaws.com"
	}
	return "s3." + region + ".amazonaws.com"
}

// virtualHosted reports whether the bucket goes into the host name. AWS prefers that, but its certificates do not cover
// bucket names with dots.
func (p location) virtualHosted(region string) bool {
	onAWS := strings.HasSuffix(p.host(region), ".amazonaws.com")
	return p.pathStyle == "off" || (p.pathStyle == "" && onAWS && !strings.Contains(p.bucket, "."))
}

// newCore returns a minio-go client for one region that decides as little as possible by itself.
func (s *s3Bucket) newCore(region string) (*minio.Core, error) {
	opts := &minio.Options{
		Creds: s.creds, Secure: !s.loc.noTLS, Transport: attemptTransport{s.transport},
		Region:          region, // never empty, or it would call GetBucketLocation, which needs another permission
		BucketLookup:    minio.BucketLookupPath,
		MaxRetries:      1,     // one attempt: do retries
		TrailingHeaders: false, // not all servers accept checksum trailers
	}
	if s.loc.virtualHosted(region) {
		opts.BucketLookup = minio.BucketLookupDNS
	}
	core, err := minio.NewCore(s.loc.host(region), opts)
	if err != nil { // it refuses some real endpoints, such as Google's regional ones: attempt.pinHost puts ours back
		if core, err = minio.NewCore("endpoint.invalid", opts); err != nil {
			return nil, err
		}
	}
	core.SetS3EnableDualstack(false) // firewalls may know only the plain regional host names
	return core, nil
}

// newAttempt prepares one attempt, for the current region and with current credentials.
func (s *s3Bucket) newAttempt(ctx context.Context) (*attempt, error) {
	keys, err := s.creds.GetWithContext(&credentials.CredContext{Context: ctx})
	if err != nil {
		return nil, fmt.Errorf("AWS_ACCESS_KEY_ID is not set, and this machine has no role: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.core == nil {
		if s.core, err = s.newCore(s.region); err != nil {
			return nil, err
		}
	}
	a := &attempt{core: s.core, keys: keys, region: s.region, host: s.loc.host(s.region)}
	if s.loc.virtualHosted(s.region) {
		a.host = s.loc.bucket + "." + a.host
	}
	return a, nil
}

// do runs an S3 operation, and repeats it in the right region or after transient errors. op is its name in the S3 API,
// which an operator can look up in the bucket policy.
func (s *s3Bucket) do(ctx context.Context, op string, call func(context.Context, *attempt) error) error {
	delays := retryDelaysFor(ctx)
	for try := 0; ; try++ {
		a, err := s.newAttempt(ctx)
		if err == nil {
			if err = call(context.WithValue(ctx, attemptKey{}, a), a); err == nil {
				return nil
			}
			err = s.translateError(op, a, err)
			if a.progressed { // as a listing does that has received further pages
				try = 0
			}
		}
		if try == len(delays) {
			return err
		}
		delay := delays[try]
		if a != nil && s.followRegion(err, a.region) {
			delay = 0
		} else if !isRetryable(err) {
			return err
		}
		if !poll.Sleep(ctx, delay) {
			return fmt.Errorf("%w, after: %w", context.Cause(ctx), err)
		}
	}
}

// followRegion switches to the region that an error names, unless the address has one.
func (s *s3Bucket) followRegion(err error, region string) bool {
	var f *responseError
	if !errors.As(err, &f) || f.Region == "" || f.Region == region || s.loc.region != "" {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.region, s.core = f.Region, nil
	return true
}
