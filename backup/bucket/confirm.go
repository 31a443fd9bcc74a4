// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"fmt"
	"io"
)

// putConfirmed is Put with Options.Confirm. An S3 server has checked each part against its MD5 and SHA-256 when Put returns.
// This adds that the parts have become a whole object.
func putConfirmed(ctx context.Context, b Bucket, key string, r io.Reader, o Options) error {
	var sent int64
	counted := readFunc(func(p []byte) (int, error) {
		n, err := r.Read(p)
		sent += int64(n)
		return n, err
	})
	if err := b.Put(ctx, key, counted, o); err != nil {
		return err
	}
	info, err := b.Head(ctx, key)
	if err == nil && info.Size != sent {
		err = fmt.Errorf("%s has %d bytes of %s, although it accepted %d: check the store and any proxy before it", b, info.Size, key, sent)
	}
	return err
}
