// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"

	"filippo.io/age"

	"github.com/pgquorum/pgquorum/internal/textfile"
)

// Encryption is a layer around any Bucket. Objects that the caller marks as private are encrypted on this machine, in
// the format of the age tool. A reader must be able to tell three failures apart, since each has its own remedy: the
// store has failed, the key is missing, or the object is corrupt.

// ageMagic begins every age file. An object is recognised by it and keeps its name, so a bucket may hold objects from
// before and after encryption was turned on.
const ageMagic = "age-encryption.org/"

// These errors are wrapped: use errors.Is.
var (
	ErrNoKey   = errors.New("PGQUORUM_BACKUP_KEY lacks the key")
	ErrCorrupt = errors.New("it cannot be decrypted")
)

// keyring holds age keys. The first encrypts, and all decrypt.
type keyring struct {
	recipient  age.Recipient
	identities []age.Identity
	ids        []string // the last characters of each public key, which name it in messages and metadata
}

// CheckKeys validates Credentials.AgeKeys. Its error quotes none of them.
func CheckKeys(text string) error {
	_, err := parseKeys(text)
	return err
}

// parseKeys reads what age-keygen writes, or keys separated by commas.
func parseKeys(text string) (ring keyring, err error) {
	const remedy = "age-keygen prints one, which begins with AGE-SECRET-KEY-"
	var words []string
	for line := range strings.Lines(strings.ToUpper(text)) {
		line, _, _ = strings.Cut(line, "#")
		words = append(words, strings.FieldsFunc(line, func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(`,"'`+textfile.Mark, r) })...)
	}
	if len(words) == 0 && text != "" {
		return ring, errors.New("holds no secret key: " + remedy)
	}
	for i, word := range words {
		if strings.HasPrefix(word, "AGE1") {
			return ring, errors.New("holds a public key, but backups are read back and need the secret one: " + remedy)
		}
		if err := ring.add(word); err != nil {
			return ring, fmt.Errorf("entry %d is not a complete secret key: %s", i+1, remedy)
		}
	}
	return ring, nil
}

func (ring *keyring) add(secret string) error {
	var identity age.Identity
	var recipient interface {
		age.Recipient
		fmt.Stringer
	}
	if classic, err := age.ParseX25519Identity(secret); err == nil {
		identity, recipient = classic, classic.Recipient()
	} else if hybrid, err := age.ParseHybridIdentity(secret); err == nil {
		identity, recipient = hybrid, hybrid.Recipient()
	} else {
		return err
	}
	if ring.recipient == nil {
		ring.recipient = recipient
	}
	public := recipient.String()
	ring.identities, ring.ids = append(ring.identities, identity), append(ring.ids, public[len(public)-12:])
	return nil
}

// encrypted encrypts the private objects of a bucket, and decrypts any that it reads.
type encrypted struct {
	Bucket
	keyring
}

// KeyIDs returns how the public keys of a bucket's age keys end. The first is that which encrypts.
func KeyIDs(b Bucket) []string {
	if e, ok := b.(encrypted); ok {
		return e.ids
	}
	return nil
}

// undecrypted returns the bucket that gives out objects as they are stored.
func undecrypted(b Bucket) Bucket {
	if e, ok := b.(encrypted); ok {
		return e.Bucket
	}
	return b
}

// IsEncrypted reads the first bytes of an object. It needs no key.
func IsEncrypted(ctx context.Context, b Bucket, key string) (bool, error) {
	r, _, err := undecrypted(b).Get(ctx, key)
	if err != nil {
		return false, err
	}
	defer r.Close()
	start, err := io.ReadAll(io.LimitReader(r, int64(len(ageMagic))))
	return string(start) == ageMagic, err
}

func (e encrypted) Put(ctx context.Context, key string, r io.Reader, o Options) error {
	if o.Private && e.recipient != nil {
		var err error
		if r, err = age.EncryptReader(r, e.recipient); err != nil {
			return fmt.Errorf("encrypt %s: %w", key, err)
		}
		o.Size = 0 // encryption changes the length
	}
	if o.Confirm {
		return putConfirmed(ctx, e.Bucket, key, r, o)
	}
	return e.Bucket.Put(ctx, key, r, o)
}

func (e encrypted) Get(ctx context.Context, key string) (io.ReadCloser, Info, error) {
	stored, info, err := e.Bucket.Get(ctx, key)
	if err != nil {
		return nil, info, err
	}
	return &decrypter{ReadCloser: stored, name: key + " in " + e.String(), identities: e.identities}, info, nil
}

// decrypter reads an object, whether or not it is encrypted.
type decrypter struct {
	io.ReadCloser
	name       string
	identities []age.Identity

	plain     io.Reader // nil before the first Read
	storedErr error     // of the bucket, as opposed to the content
	err       error     // the first error, which every later Read repeats
}

type readFunc func([]byte) (int, error)

func (f readFunc) Read(p []byte) (int, error) { return f(p) }

func (d *decrypter) readStored(p []byte) (int, error) {
	n, err := d.ReadCloser.Read(p)
	if err != nil && err != io.EOF { // not errors.Is: the error of a broken connection may wrap it
		d.storedErr = err
	}
	return n, err
}

func (d *decrypter) open() (io.Reader, error) {
	stored := bufio.NewReader(readFunc(d.readStored))
	start, _ := stored.Peek(len(ageMagic))
	switch {
	case string(start) != ageMagic:
		return stored, d.storedErr
	case len(d.identities) == 0:
		return nil, &age.NoIdentityMatchError{}
	}
	return age.Decrypt(stored, d.identities...)
}

func (d *decrypter) Read(p []byte) (n int, err error) {
	if d.err != nil {
		return 0, d.err
	}
	if d.plain == nil {
		d.plain, err = d.open()
	}
	if err == nil {
		n, err = d.plain.Read(p)
	}
	_, otherKey := errors.AsType[*age.NoIdentityMatchError](err)
	switch {
	case err == nil:
	case d.storedErr != nil:
		d.err = d.storedErr
	case err == io.EOF: //nolint:errorlint // an error that wraps it means a truncated object
		d.err = err
	case otherKey:
		d.err = fmt.Errorf("%w with which %s is encrypted: add that key, after a comma if there is another", ErrNoKey, d.name)
	default:
		d.err = fmt.Errorf("%w: %s", ErrCorrupt, err.Error()) // not wrapped: it may be an EOF
	}
	return n, d.err
}
