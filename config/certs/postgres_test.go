// SPDX-License-Identifier: Apache-2.0

package certs

import (
	"crypto/tls"
	"crypto/x509"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestGenerations: the bundle verifies the servers of both generations, and a single CA only its own.
func TestGenerations(t *testing.T) {
	seeds := []cluster.KeySeed{{Generation: 1, Seed: "old"}, {Generation: 2, Seed: "new"}}
	for i, issuer := range []string{"pgquorum postgres", "pgquorum postgres 2"} { // the first is in the files that clients have
		files, err := PostgresOf(seeds[i], "db")
		if err != nil {
			t.Fatal(err)
		}
		pair, err := tls.X509KeyPair(files.Cert, files.Key)
		if err != nil {
			t.Fatal(err)
		}
		if got := pair.Leaf.Issuer.CommonName; got != issuer {
			t.Errorf("the issuer is %q, want %q", got, issuer)
		}
		for _, c := range []struct {
			trusted []cluster.KeySeed
			valid   bool
		}{{seeds, true}, {seeds[:1], i == 0}, {seeds[1:], i == 1}} {
			bundle, err := PostgresCAs(c.trusted)
			roots := x509.NewCertPool()
			if err != nil || !roots.AppendCertsFromPEM(bundle) {
				t.Fatalf("no bundle: %v", err)
			}
			if _, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: "db"}); (err == nil) != c.valid {
				t.Errorf("%s with the CAs of %v: %v", issuer, c.trusted, err)
			}
		}
	}
}
