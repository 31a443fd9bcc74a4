// SPDX-License-Identifier: Apache-2.0

package certs

import (
	"crypto/hkdf"
	"crypto/pbkdf2"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
)

// labelPrefix keeps our derivations apart from those of any other program that is given the same secret.
const labelPrefix = "pgquorum/2/"

// stretchIterations makes each guess at a secret cost 600,000 hashes: any client that reaches a node's port can read
// its certificate and test guesses against it offline.
const stretchIterations = 600_000

// Stretch derives the root key from the cluster secret. It takes about 0.2 s of CPU time.
func Stretch(secret []byte) ([]byte, error) {
	if len(secret) == 0 {
		return nil, fmt.Errorf("stretch the secret: it is empty")
	}
	key, err := pbkdf2.Key(sha256.New, string(secret), []byte(labelPrefix+"secret"), stretchIterations, sha256.Size)
	if err != nil {
		return nil, fmt.Errorf("stretch the secret: %w", err)
	}
	return key, nil
}

// derive returns n bytes that can be computed only with the secret. A label is for one purpose only.
func derive(secret []byte, label string, n int) ([]byte, error) {
	if len(secret) == 0 {
		return nil, fmt.Errorf("derive %s: empty secret", label)
	}
	b, err := hkdf.Key(sha256.New, secret, nil, labelPrefix+label, n)
	if err != nil {
		return nil, fmt.Errorf("derive %s: %w", label, err)
	}
	return b, nil
}

// Password derives a password of 256 bits in hexadecimal: plain ASCII, so that no normalisation of any client can
// change it.
func Password(seed []byte, label string) (string, error) {
	b, err := derive(seed, "password/"+label, 32)
	return hex.EncodeToString(b), err
}
