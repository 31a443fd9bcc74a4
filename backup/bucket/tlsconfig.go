// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"crypto/tls"
	"crypto/x509"
)

// TLSConfig returns a client configuration that trusts the same authorities as a connection to S3.
func TLSConfig() *tls.Config {
	system, err := x509.SystemCertPool()
	if err != nil {
		system = x509.NewCertPool()
	}
	return &tls.Config{RootCAs: rootCAs(system)}
}
