// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestSecurityGuide rotates the secret and the certificate keys of a swapped project, as docs/guides/security.md does.
func TestSecurityGuide(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := swappedShop(t, "")
	s.run(s.block("security-rotate"), "A new PGQUORUM_SECRET is in use on db1, db2, db3", "no longer accept")
	s.run("docker compose restart db2; docker compose exec -T db2 pgquorum status --wait", "redundant yes") // it knows only the new one

	const countCAs = inDB + "pgquorum ca | grep -c 'BEGIN CERTIFICATE'"
	s.run(inDB + "pgquorum rotate-keys")
	s.Await(countCAs, "2")
	s.run(inDB + "pgquorum rotate-keys --finish")
	s.Await(countCAs, "1")
	s.Await(inDB+"pgquorum ca | docker compose exec -T db1 sh -c 'cat >/tmp/ca.pem; "+
		`PGPASSWORD=secret psql -XAtw "host=db user=app dbname=shop sslmode=verify-full sslrootcert=/tmp/ca.pem" -c "SELECT count(*) FROM orders"'`, "1000")
}
