// SPDX-License-Identifier: Apache-2.0

package format1

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/config/certs"
)

// The seed is the value in raft's state from which a cluster derives its passwords and server certificates. Release
// 950565f had none, and derived them from PGQUORUM_SECRET. This file repeats that derivation, and packs the two
// passwords into a seed, so that the roles in an existing database go on working.

// seedPrefix begins the seed of a migrated cluster: format1:REPLICATION:LOCAL:RANDOM. Other seeds are hexadecimal.
const seedPrefix = "format1"

// derive is the derivation of release 950565f.
func derive(secret, label string) ([]byte, error) {
	return hkdf.Key(sha256.New, []byte(secret), nil, "pgquorum/1/"+label, 32)
}

// newSeed derives the seed. Its last part is stretched, because the certificate that Postgres presents to any client
// would confirm a guess.
func newSeed(secret string) (string, error) {
	replication, errReplication := derive(secret, "replication password")
	local, errLocal := derive(secret, "local password")
	stretched, errStretch := certs.Stretch([]byte(secret))
	random, err := certs.Password(stretched, seedPrefix)
	return strings.Join([]string{seedPrefix, hex.EncodeToString(replication), hex.EncodeToString(local), random}, ":"),
		errors.Join(errReplication, errLocal, errStretch, err)
}

// Passwords are those of the cluster's two roles.
type Passwords struct{ Replication, Local string }

// PasswordsOf returns the passwords in the seed of a migrated cluster; it returns false for any other seed.
func PasswordsOf(seed string) (Passwords, bool) {
	parts := strings.Split(seed, ":")
	if len(parts) != 4 || parts[0] != seedPrefix {
		return Passwords{}, false
	}
	return Passwords{Replication: parts[1], Local: parts[2]}, true
}

// derivedFrom reports whether release 950565f derived the key of this CA from the secret.
func derivedFrom(authority *x509.Certificate, secret string) bool {
	const attempts = 8 // that release retried until it got a valid key
	for i := range attempts {
		raw, err := derive(secret, "ca-key/"+strconv.Itoa(i))
		if err != nil {
			return false
		}
		if key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), raw); err == nil {
			return key.PublicKey.Equal(authority.PublicKey)
		}
	}
	return false
}
