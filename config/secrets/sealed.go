// SPDX-License-Identifier: Apache-2.0

package secrets

import (
	"cmp"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/certs"
)

// `pgquorum accept-secret` tells running nodes a key that restarted containers will come back with, so that they can
// link.
//
// A database superuser can send to the local socket, and even listen there. So a new key travels encrypted and
// authenticated with the present secret.

type announcement struct {
	Variable string
	Key      certs.Key
}

func sealer(secret certs.Key) (cipher.AEAD, error) {
	// Clean is derived from the secret without quotes and white space.
	return newAEAD(secret.Clean, "pgquorum/accept-secret")
}

// newAEAD returns a cipher whose key follows from a secret, and is for one purpose only.
func newAEAD(secret []byte, purpose string) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, secret, nil, purpose, 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// Seal announces the value that a variable has in next to the holders of secret.
func Seal(secret config.Secret, variable string, next *config.Config) (string, error) {
	present, errPresent := certs.StretchKey(secret.Reveal(), "")
	key, errKey := certs.StretchKey(reloadable(next)[variable].Reveal(), "")
	text, errText := json.Marshal(announcement{variable, key})
	aead, err := sealer(present)
	if err = cmp.Or(errPresent, errKey, errText, err); err != nil {
		return "", err
	}
	return hex.EncodeToString(aead.Seal(nil, nil, text, nil)), nil
}

// Accept accepts the key from Seal too, until this process ends. It names the variable, unless it is not set here.
func (k *Keeper) Accept(sealed string) (changed []string, err error) {
	k.changing.Lock()
	defer k.changing.Unlock()
	s := *k.Current()
	aead, err := sealer(s.Members.Current)
	if err != nil {
		return nil, err
	}
	text, _ := hex.DecodeString(sealed) // Open rejects what is malformed
	var a announcement
	if text, err = aead.Open(nil, nil, text, nil); err != nil || json.Unmarshal(text, &a) != nil {
		return nil, errors.New("it runs with another PGQUORUM_SECRET than the command has read: finish that rotation first")
	}
	r := s.ring(a.Variable)
	if r.Current.Clean == nil { // this process has no such key
		return nil, nil
	}
	*r = r.expecting(a.Key) // accepted besides the current key, in place of an earlier announcement
	return []string{a.Variable}, k.publish(s)
}
