// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/pgquorum/pgquorum/e2e/ceph"
)

// gateway is nil unless TestCephBucket, in e2e/suites/backup, runs the tests.
var gateway *ceph.Gateway

// TestMain adds Ceph's buckets to the backends, if there is an image.
func TestMain(m *testing.M) {
	if ceph.Image() == "" {
		os.Exit(m.Run())
	}
	ctx := context.Background()
	var err error
	if gateway, err = ceph.Start(ctx); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	backends["ceph"] = func(t *testing.T) Bucket { return openCeph(t, "plain", false) }
	backends["ceph, TLS and object lock"] = func(t *testing.T) Bucket { return openCeph(t, "locked", true) }
	code := 1
	if err = errors.Join(gateway.MakeBucket(ctx, "plain"), gateway.MakeLockedBucket(ctx, "locked")); err == nil {
		code = m.Run()
	}
	if err = errors.Join(err, gateway.Stop()); err != nil {
		fmt.Println(err)
		code = 1
	}
	os.Exit(code)
}

// openCeph opens a new prefix of a bucket.
func openCeph(t *testing.T, name string, tls bool) *s3Bucket {
	t.Helper()
	if gateway == nil {
		t.Skip("run by TestCephBucket")
	}
	endpoint := gateway.Plain + "&tls=off"
	if tls {
		endpoint = gateway.TLS
	}
	b := open(t, "s3://"+name+"/a+ü "+rand.Text()+"?endpoint="+endpoint, Credentials{KeyID: ceph.KeyID, Secret: ceph.Secret}).(*s3Bucket)
	trust(b, gateway.Certificate)
	return b
}

// TestCephConditions records what the fault "ignore-conditions" imitates: with versions, Ceph accepts If-None-Match and
// overwrites the object.
func TestCephConditions(t *testing.T) {
	for name, want := range map[string]string{"plain": "first", "locked": "second"} {
		b := openCeph(t, name, true)
		put(t, b, "a", "first", Options{})
		err := b.do(t.Context(), "PutObject", func(ctx context.Context, a *attempt) error {
			opts := minio.PutObjectOptions{DisableContentSha256: true}
			opts.SetMatchETagExcept("*")
			md5Sum, shaSum := payloadHashes([]byte("second"))
			_, err := a.core.PutObject(ctx, name, b.objectName("a"), strings.NewReader("second"), 6, md5Sum, shaSum, opts)
			return err
		})
		if text, _ := read(t, b, "a"); text != want || (err == nil) != (want == "second") {
			t.Errorf("bucket %s has %q after a conditional write that ended with %v", name, text, err)
		}
	}
}

func TestCephMultipart(t *testing.T) {
	for _, name := range []string{"plain", "locked"} {
		b, want := openCeph(t, name, true), content(2*partSize+5)
		if err := b.Put(t.Context(), "a", bytes.NewReader(want), Options{Once: true, Sum: "1"}); err != nil {
			t.Fatal(err)
		}
		if text, info := read(t, b, "a"); text != string(want) || info.Sum != "1" {
			t.Errorf("bucket %s returns another object: %+v", name, info)
		}
	}
}

func TestCephWithoutDeleting(t *testing.T) {
	b := openCeph(t, "kept", true)
	if err := errors.Join(gateway.MakeBucket(t.Context(), "kept"), gateway.ForbidDeleting(t.Context(), "kept")); err != nil {
		t.Fatal(err)
	}
	checkWithoutDeleting(t, b)
}
