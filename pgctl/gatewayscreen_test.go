// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"testing"

	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

func TestJudgeScreen(t *testing.T) {
	backend := func(start uint64, port string) []procfs.Process {
		return []procfs.Process{{Start: start, Title: "postgres: pgquorum postgres 10.0.0.1(" + port + ") authentication"}}
	}
	for name, c := range map[string]struct {
		named, unnamed []procfs.Process
		want           clientauth.Verdict
	}{
		"all have named other roles": {want: clientauth.Admitted},
		"in the TLS handshake":       {unnamed: []procfs.Process{{Start: 100}}, want: clientauth.NeedsLogin},
		"the client":                 {named: backend(100, "4000"), want: clientauth.Rejected},
		"a standby, or a NAT":        {named: backend(99, "40001"), unnamed: []procfs.Process{{Start: 100}}},
		"later connections":          {named: backend(101, "4000"), unnamed: []procfs.Process{{Start: 101}}, want: clientauth.Admitted},
	} {
		if got := judgeScreen(clientauth.Screen{Port: 4000, Since: 100}, c.named, c.unnamed); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
