// SPDX-License-Identifier: Apache-2.0

package secrets

import (
	"os"
	"path/filepath"
	"regexp"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/internal/durable"
)

// Stretching a secret takes longer than the start of Postgres, and a project of three nodes does it seven times. So the
// result is kept in a file, encrypted with the secret itself: without that, the file opens no link.
//
// Whoever reads the file could test guesses against it without the cost of stretching. So it is kept only for a secret
// in the form that pgquorum init generates, whose 192 random bits nobody can guess at any speed (PROTOCOL 9.17.a).

const (
	generatedSecret  = `^[0-9a-f]{48}$`
	stretchedPurpose = "pgquorum/stretched"
)

// stretchedKeys is the directory of those files. If it is empty, none is kept.
type stretchedKeys string

// stretch is certs.StretchKey. name is that of the file.
func (dir stretchedKeys) stretch(name string, clean, verbatim config.Secret) (certs.Key, error) {
	isGenerated := verbatim.Empty() && regexp.MustCompile(generatedSecret).MatchString(clean.Reveal())
	if dir == "" || !isGenerated {
		return certs.StretchKey(clean.Reveal(), verbatim.Reveal())
	}
	aead, err := newAEAD([]byte(clean.Reveal()), stretchedPurpose)
	if err != nil {
		return certs.Key{}, err
	}
	path := filepath.Join(string(dir), name+".stretched")
	sealed, _ := os.ReadFile(path) // Open rejects what is missing, damaged, or of another secret
	if key, err := aead.Open(nil, nil, sealed, nil); err == nil {
		return certs.Key{Clean: key}, nil
	}
	key, err := certs.StretchKey(clean.Reveal(), "")
	if err == nil {
		_ = durable.Replace(path, aead.Seal(nil, nil, key.Clean, nil)) // the next start only takes longer
	}
	return key, err
}
