// SPDX-License-Identifier: Apache-2.0

package certs

import (
	"crypto/x509"
	"fmt"

	"github.com/pgquorum/pgquorum/cluster"
)

// Clients verify Postgres against one CA, whichever node is the primary. Every node derives that CA from the "seed", a
// secret in the replicated state, and issues its own server certificate. A key rotation replaces the seed, and begins
// the next "generation".

// PostgresFiles is what Postgres' ssl_cert_file and ssl_key_file hold, and the authority's certificate for clients
// (libpq's sslrootcert).
type PostgresFiles struct {
	Cert, Key, CA []byte
}

// postgresAuthority derives the CA of a generation. Each has its own name, because some clients find an issuer by that
// alone.
func postgresAuthority(k cluster.KeySeed) (*authority, error) {
	name := purposePostgres
	if k.Generation > 1 {
		name = fmt.Sprintf("%s %d", name, k.Generation)
	}
	return newNamedAuthority(purposePostgres, name, []byte(k.Seed))
}

// PostgresCAs returns the CA certificates of some generations as one PEM file.
//
// A rotation needs such a bundle. A cross-signed CA would not do: the CA files that clients have allow no intermediate
// certificate, and a new CA that signed the old one would keep the old key valid.
func PostgresCAs(seeds []cluster.KeySeed) ([]byte, error) {
	var bundle []byte
	for _, k := range seeds {
		a, err := postgresAuthority(k)
		if err != nil {
			return nil, err
		}
		bundle = append(bundle, pemBlock("CERTIFICATE", a.cert.Raw)...)
	}
	return bundle, nil
}

// PostgresOf is Postgres for any generation of keys (PROTOCOL 9.14).
func PostgresOf(k cluster.KeySeed, names ...string) (PostgresFiles, error) {
	if len(names) == 0 {
		return PostgresFiles{}, fmt.Errorf("make certificates: no name for Postgres")
	}
	a, err := postgresAuthority(k)
	if err != nil {
		return PostgresFiles{}, err
	}
	der, key, err := a.sign(names, x509.ExtKeyUsageServerAuth)
	if err != nil {
		return PostgresFiles{}, err
	}
	pk, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return PostgresFiles{}, fmt.Errorf("encode key: %w", err)
	}
	return PostgresFiles{Cert: pemBlock("CERTIFICATE", der), Key: pemBlock("PRIVATE KEY", pk), CA: pemBlock("CERTIFICATE", a.cert.Raw)}, nil
}
