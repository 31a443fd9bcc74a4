// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"os"

	"github.com/pgquorum/pgquorum/guc"
)

func (p *Postgres) certFile(name string) string {
	if len(p.creds().Cert) == 0 {
		return ""
	}
	return p.confFile(name)
}

// checkTLS refuses TLS settings with which replication could not work.
func (p *Postgres) checkTLS(user map[string]string) error {
	if !p.opt.ReplTLS {
		return nil
	}
	if v, set := user["ssl"]; set && !guc.On(v) {
		return fmt.Errorf("write settings: ssl is %s, but replication uses TLS: set PGQUORUM_REPLICATION_TLS=off", v)
	}
	if file := user["ssl_cert_file"]; file != "" {
		return checkCertificate(p.resolveInDataDir(file))
	}
	return nil
}

// writeTLS checks the TLS settings and writes our certificate.
func (p *Postgres) writeTLS(user map[string]string) error {
	if err := p.checkTLS(user); err != nil {
		return err
	}
	return p.writeCertificate(p.creds())
}

func (p *Postgres) writeCertificate(c Credentials) error {
	for name, data := range map[string][]byte{"server.crt": c.Cert, "server.key": c.Key, "root.crt": c.Root} {
		if len(data) == 0 {
			continue
		}
		if _, err := writeIfChanged(p.confFile(name), data, p.writer.save); err != nil {
			return err
		}
	}
	return nil
}

// digestlessAlgorithms are the signature algorithms without a digest of their own, by OID.
var digestlessAlgorithms = map[string]string{"1.3.101.112": "Ed25519", "1.3.101.113": "Ed448"}

// checkCertificate refuses a server certificate whose signature algorithm has no digest: channel binding does not
// work with it (PROTOCOL 12.2.c).
func checkCertificate(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil //nolint:nilerr // Postgres reports it better when it starts
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return nil
	}
	var cert struct{ Signed, Algorithm, Signature asn1.RawValue }
	var algorithm pkix.AlgorithmIdentifier
	if _, err := asn1.Unmarshal(block.Bytes, &cert); err != nil {
		return nil //nolint:nilerr // as above
	}
	if _, err := asn1.Unmarshal(cert.Algorithm.FullBytes, &algorithm); err != nil {
		return nil //nolint:nilerr // as above
	}
	if name := digestlessAlgorithms[algorithm.Algorithm.String()]; name != "" {
		return fmt.Errorf("use certificate %s: an %s signature cannot carry the channel binding that replication needs", path, name)
	}
	return nil
}
