// SPDX-License-Identifier: Apache-2.0

package certs

import (
	"crypto/tls"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// endpoint is one end of a link, as a server and as a client.
type endpoint struct{ server, client *tls.Config }

// TestSpellings: all spellings of a secret link with each other.
func TestSpellings(t *testing.T) {
	const name = cluster.NodeName("pg")
	key := func(clean, verbatim string) Key {
		if verbatim == "" {
			return Key{Clean: []byte(clean)}
		}
		return Key{Clean: []byte(clean), Verbatim: []byte(verbatim)}
	}
	today := func(k Key, also ...Key) endpoint {
		id, err := k.Member(name, also...)
		if err != nil {
			t.Fatal(err)
		}
		return endpoint{id.ServerTLS(), id.ClientTLS(name)}
	}
	cr := today(key("s", "s\r"))
	for _, c := range []struct {
		what string
		a, b endpoint
		link bool
	}{
		{"the same bytes", cr, today(key("s", "s\r")), true},
		{"the clean secret", cr, today(key("s", "")), true},
		{"other bytes around it", cr, today(key("s", `"s"`)), true},
		{"a change of the secret", today(key("s", "s\r"), key("n", "n\r")), today(key("n", "n "), key("s", "")), true},
		{"another secret", cr, today(key("t", "t\r")), false},
	} {
		for _, pair := range [][2]endpoint{{c.a, c.b}, {c.b, c.a}} {
			if _, cerr, serr := handshake(t, pair[0].server, pair[1].client); (cerr == nil) != c.link || (serr == nil) != c.link {
				t.Errorf("%s: client: %v, server: %v", c.what, cerr, serr)
			}
		}
	}
}
