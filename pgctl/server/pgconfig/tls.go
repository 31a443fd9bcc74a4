// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// Postgres presents a certificate that pgquorum derives from the cluster's secret, unless the user has configured one,
// which is here called an own certificate. This file writes the former, and checks that standbys could log in with the
// latter. It also keeps the fingerprints of own certificates: a gateway, pgquorum's proxy for clients, cannot verify
// them by the cluster's authority, and so accepts those that the node names.

// Certificate is the one that pgquorum gives the server, in PEM. It is empty if the user configures TLS.
type Certificate struct{ Cert, Key, Root []byte }

func (m *Manager) certFile(name string) string {
	if len(m.Certificate().Cert) == 0 {
		return ""
	}
	return m.confFile(name)
}

// checkTLS refuses TLS settings with which replication could not work.
func (m *Manager) checkTLS(user map[string]string) error {
	if !m.ReplTLS {
		return nil
	}
	if v, set := user["ssl"]; set && !guc.On(v) {
		return fmt.Errorf("write settings: ssl is %s, but replication uses TLS: set PGQUORUM_REPLICATION_TLS=off", v)
	}
	if file := user["ssl_cert_file"]; file != "" {
		return checkCertificate(m.resolveInDataDir(file))
	}
	return nil
}

// writeTLS checks the TLS settings and writes our certificate.
func (m *Manager) writeTLS(user map[string]string) error {
	if err := m.checkTLS(user); err != nil {
		return suspectError{err}
	}
	m.noteOwnCertificate(user)
	return m.WriteCertificate(m.Certificate())
}

// ownCertificates are the fingerprints of what ssl_cert_file has held, newest last. Postgres keeps a certificate until it
// reloads, however the file changes.
type ownCertificates struct {
	mu   sync.Mutex
	seen []string
}

const maxOwnCertificates = 8

// OwnCertificates lists the SHA-256 of each certificate of the user's that Postgres may present (PROTOCOL 16.10).
func (m *Manager) OwnCertificates() string { return m.noteOwnCertificate(m.UserSettings()) }

// OwnCertificateFiles returns the files from which Postgres loads a certificate of the user's, or "" if it uses none.
func (m *Manager) OwnCertificateFiles() (cert, key string) {
	user := m.UserSettings()
	cert, key = user["ssl_cert_file"], user["ssl_key_file"]
	ssl, decided := user["ssl"]
	named := cert != "" || key != ""
	atDefaultPlace := decided && fsinfo.HasEntry(m.dataFile("server.crt"))
	if (decided && !guc.On(ssl)) || (!named && !atDefaultPlace) {
		return "", ""
	}
	return m.resolveInDataDir(cmp.Or(cert, "server.crt")), m.resolveInDataDir(cmp.Or(key, "server.key"))
}

func (m *Manager) noteOwnCertificate(user map[string]string) string {
	cert := firstCertificate(m.resolveInDataDir(cmp.Or(user["ssl_cert_file"], "server.crt")))
	c := &m.ownCerts
	c.mu.Lock()
	defer c.mu.Unlock()
	if sum := fmt.Sprintf("%x", sha256.Sum256(cert)); cert != nil && !slices.Contains(c.seen, sum) {
		c.seen = append(c.seen[max(0, len(c.seen)+1-maxOwnCertificates):], sum)
	}
	return strings.Join(c.seen, " ")
}

// firstCertificate returns the server's certificate in a PEM file, which may also hold its key and its chain, or nil.
func firstCertificate(path string) []byte {
	text, _ := os.ReadFile(path) // Postgres reports an error better when it starts
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			return block.Bytes
		}
	}
	return nil
}

// WriteCertificate writes the files that the next reload reads.
func (m *Manager) WriteCertificate(c Certificate) error {
	for name, data := range map[string][]byte{"server.crt": c.Cert, "server.key": c.Key, "root.crt": c.Root} {
		if len(data) == 0 {
			continue
		}
		if err := m.SaveFile(name, data); err != nil {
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
	var cert struct{ Signed, Algorithm, Signature asn1.RawValue }
	var algorithm pkix.AlgorithmIdentifier
	if _, err := asn1.Unmarshal(firstCertificate(path), &cert); err != nil {
		return nil //nolint:nilerr // Postgres reports it better when it starts
	}
	if _, err := asn1.Unmarshal(cert.Algorithm.FullBytes, &algorithm); err != nil {
		return nil //nolint:nilerr // as above
	}
	if name := digestlessAlgorithms[algorithm.Algorithm.String()]; name != "" {
		return fmt.Errorf("use certificate %s: an %s signature cannot carry the channel binding that replication needs", path, name)
	}
	return nil
}
