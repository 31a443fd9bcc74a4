// SPDX-License-Identifier: Apache-2.0

package ceph

import (
	"context"
	_ "embed" // start.sh
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// The access key of the gateway's only user.
const (
	KeyID  = "AKIDCEPH"
	Secret = "ceph/test+secret"
)

//go:embed start.sh
var startScript string

// Image returns the image that PGQ_CEPH names. Without one, tests leave Ceph out.
func Image() string { return os.Getenv("PGQ_CEPH") }

// Gateway is a running S3 gateway. This host and the containers of all its networks reach it.
type Gateway struct {
	Plain, TLS  string // HOST:PORT
	Certificate []byte // self-signed, in PEM

	container docker.Container
	client    *minio.Client
}

// Start returns once the gateway answers.
func Start(ctx context.Context) (g *Gateway, err error) {
	host, err := bridgeAddress()
	if err != nil {
		return nil, err
	}
	certificate, key, err := selfSigned(host)
	if err != nil {
		return nil, err
	}
	c, err := docker.Start(ctx, docker.Options{
		Image: Image(), Env: []string{"KEY_ID=" + KeyID, "SECRET=" + Secret, "TLS=" + string(certificate) + string(key)},
		Flags: []string{"--tmpfs", "/var/lib/ceph", "-p", host.String() + "::7480", "-p", host.String() + "::7443"},
		Args:  []string{"bash", "-c", startScript},
	})
	if err != nil {
		return nil, err
	}
	g = &Gateway{Certificate: certificate, container: c}
	if err := g.connect(ctx); err != nil {
		log, _ := c.Logs(context.WithoutCancel(ctx))
		return nil, errors.Join(fmt.Errorf("start ceph: %w\n%s", err, log), g.Stop())
	}
	return g, nil
}

func (g *Gateway) connect(ctx context.Context) (err error) {
	if g.Plain, err = g.container.Addr(ctx, "7480"); err != nil {
		return err
	}
	if g.TLS, err = g.container.Addr(ctx, "7443"); err != nil {
		return err
	}
	g.client, err = minio.New(g.Plain, &minio.Options{Creds: credentials.NewStaticV4(KeyID, Secret, ""), Region: "us-east-1"})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	return docker.Wait(ctx, "the gateway", func(ctx context.Context) error {
		_, err := g.client.ListBuckets(ctx)
		return err
	})
}

// Stop removes the container, and with it all objects.
func (g *Gateway) Stop() error { return g.container.Remove(context.Background()) }

// MakeBucket makes a bucket without versions.
func (g *Gateway) MakeBucket(ctx context.Context, name string) error {
	return g.client.MakeBucket(ctx, name, minio.MakeBucketOptions{})
}

// MakeLockedBucket makes a bucket with an object lock, and checks that a version in it cannot be deleted.
func (g *Gateway) MakeLockedBucket(ctx context.Context, name string) error {
	if err := g.client.MakeBucket(ctx, name, minio.MakeBucketOptions{ObjectLocking: true}); err != nil {
		return err
	}
	if err := g.client.SetObjectLockConfig(ctx, name, new(minio.Compliance), new(uint(1)), new(minio.Days)); err != nil {
		return err
	}
	object, err := g.client.PutObject(ctx, name, "locked", strings.NewReader("x"), 1, minio.PutObjectOptions{SendContentMd5: true})
	if err != nil {
		return err
	}
	err = g.client.RemoveObject(ctx, name, object.Key, minio.RemoveObjectOptions{VersionID: object.VersionID})
	if code := minio.ToErrorResponse(err).Code; code != minio.AccessDenied {
		return fmt.Errorf("bucket %s does not lock its objects: deleting a version ends with %q", name, code)
	}
	return nil
}

// ForbidDeleting takes the right to delete a bucket's objects away.
func (g *Gateway) ForbidDeleting(ctx context.Context, name string) error {
	return g.client.SetBucketPolicy(ctx, name, `{"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Principal": "*",
		"Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::`+name+`/*"}]}`)
}

func bridgeAddress() (net.IP, error) {
	bridge, err := net.InterfaceByName("docker0")
	if err != nil {
		return nil, err
	}
	addresses, err := bridge.Addrs()
	if err != nil || len(addresses) == 0 {
		return nil, errors.Join(errors.New("docker0 has no address"), err)
	}
	return addresses[0].(*net.IPNet).IP, nil
}
