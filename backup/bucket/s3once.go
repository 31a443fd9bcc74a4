// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/internal/poll"
)

// An archived WAL segment must never be replaced by other content, even if two clusters write to the bucket at once.
// But some servers accept If-None-Match and overwrite anyway, as Ceph does in a bucket with versions. So a writer:
//
//  1. stores an intent, a small hidden object whose name has the key and a hash of the checksum;
//  2. lists the intents for that key, and then checks that the object is still absent;
//  3. writes only if all intents are for the same checksum, and then deletes them.
//
// Of two writers, at least one sees the other's intent, or else its object (PROTOCOL 19.4). An intent for other content
// is called a rival.

// intentFolder begins with a dot, so List leaves it out and no key collides with it.
const intentFolder = ".intents/"

// rivalTimeout is how long a writer waits for another to finish or give way.
const rivalTimeout = 20 * time.Second

// intents are those for one upload's key.
type intents struct {
	bucket *s3Bucket
	prefix string // of all
	same   string // of those for the upload's checksum
	own    string // empty: none is stored
}

// commitOnce is commit for an upload that must not replace an object with another checksum.
func (s *s3Bucket) commitOnce(ctx context.Context, u upload, op string, send commitFunc) error {
	sum := u.metadata[sumHeader]
	if !u.once || sum == "" {
		if err := s.checkAbsent(ctx, u.key, u.once && op != "PutObject"); err != nil { // the parts took long
			return err
		}
		return s.commit(ctx, u, op, send)
	}
	in := intents{bucket: s, prefix: intentFolder + u.key + "/."}
	in.same = fmt.Sprintf("%s%.8x.", in.prefix, sha256.Sum256([]byte(sum)))
	others, err := in.acquire(ctx, u.key)
	if err != nil {
		_ = in.withdraw(ctx) // if it stays, it delays only other content
		return err
	}
	// After any other error the object may still arrive, so the intent stays until a later attempt succeeds.
	if err = s.commit(ctx, u, op, send); err == nil || errors.Is(err, ErrExists) {
		for _, key := range append(others, in.own) {
			_ = s.delete(ctx, key) // the object now speaks for itself
		}
	}
	return err
}

// acquire returns once the key is free and has no intent for other content. It returns the other intents for the same.
func (in *intents) acquire(ctx context.Context, key string) ([]string, error) {
	began, announce := time.Now(), true
	for delay := 20 * time.Millisecond; ; delay = min(2*delay, time.Second) {
		if announce {
			if err := in.announce(ctx); err != nil {
				return nil, err
			}
		}
		same, rival, err := in.list(ctx)
		if err == nil {
			err = in.bucket.checkAbsent(ctx, key, true) // after the listing: a finished writer has deleted its intent
		}
		if err != nil || (rival == "" && in.own != "") {
			return same, err
		}
		if announce = rival == ""; announce { // this writer had given way, and the rival has gone
			continue
		}
		if time.Since(began) > rivalTimeout {
			return nil, fmt.Errorf("%w: see %s", ErrContended, rival)
		}
		if rival < in.own { // the lowest stays, so one of them proceeds
			if err := in.withdraw(ctx); err != nil && !errors.Is(err, ErrForbidden) {
				return nil, err
			}
		}
		if !poll.Sleep(ctx, delay) {
			return nil, ctx.Err()
		}
	}
}

// announce stores an intent under a new name: the deletion of an earlier one may arrive late.
func (in *intents) announce(ctx context.Context) error {
	in.own = in.same + rand.Text()
	u := upload{key: in.own}
	// Not empty: an object lock requires Content-MD5, which an empty payload does not get.
	return in.bucket.commit(ctx, u, "PutObject", in.bucket.putObject(u, []byte("\n")))
}

func (in *intents) withdraw(ctx context.Context) error {
	own := in.own
	in.own = ""
	if own == "" {
		return nil
	}
	return in.bucket.delete(ctx, own)
}

// list returns the other intents for the same content, and the lowest for different content, if any.
func (in *intents) list(ctx context.Context) (same []string, rival string, err error) {
	all, err := in.bucket.list(ctx, in.prefix)
	for _, o := range all {
		switch {
		case o.Key == in.own:
		case strings.HasPrefix(o.Key, in.same):
			same = append(same, o.Key)
		case rival == "" || o.Key < rival:
			rival = o.Key
		}
	}
	return same, rival, err
}
