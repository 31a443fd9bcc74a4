// SPDX-License-Identifier: Apache-2.0

package certs

import (
	"crypto/x509"
	"fmt"
)

// PostgresFiles is what Postgres' ssl_cert_file and ssl_key_file hold, and the authority's certificate for clients
// (libpq's sslrootcert).
type PostgresFiles struct {
	Cert, Key, CA []byte
}

// Postgres issues a server certificate for the names and addresses under which clients reach this node's Postgres.
func Postgres(seed []byte, names ...string) (PostgresFiles, error) {
	if len(names) == 0 {
		return PostgresFiles{}, fmt.Errorf("make certificates: no name for Postgres")
	}
	a, err := newAuthority(purposePostgres, seed)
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
