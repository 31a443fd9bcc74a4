// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"crypto/x509"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// rootCAs returns the certificate authorities to trust, or nil for the system's. The official Postgres images have only
// a test certificate, so the bundled public CAs are added. A system that trusts any public CA is left as configured.
func rootCAs(system *x509.CertPool) *x509.CertPool {
	pool := system.Clone()
	for root := range bundle.Roots() {
		certificate, err := x509.ParseCertificate(root.Certificate)
		if err != nil {
			continue
		}
		// A pool cannot be searched. If adding a certificate leaves it equal, it had that one already.
		with := system.Clone()
		with.AddCert(certificate)
		if with.Equal(system) {
			return nil
		}
		pool.AddCertWithConstraint(certificate, root.Constraint)
	}
	return pool
}
