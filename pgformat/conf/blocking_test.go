// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"net/netip"
	"strings"
	"testing"
)

func TestBlockingSetting(t *testing.T) {
	type settings = map[string]string
	listen := func(v string) settings { return settings{"listen_addresses": v} }
	for _, c := range []struct {
		user, started settings
		tls           bool
		peer, want    string
	}{
		{nil, nil, true, "10.0.0.2", ""},
		{listen("*"), listen("localhost, 10.0.0.1"), true, "10.0.0.2", ""},
		{listen("localhost"), nil, true, "10.0.0.2", "ALTER SYSTEM RESET"},
		{listen(`"::1" , 127.0.0.1`), nil, true, "10.0.0.2", "ALTER SYSTEM RESET"},
		{listen(""), nil, true, "10.0.0.2", "ALTER SYSTEM RESET"},
		{nil, listen("localhost"), true, "10.0.0.2", "Restart"},
		{listen("localhost"), listen("localhost"), true, "127.0.0.1", ""},
		{settings{"ssl": "off"}, nil, true, "127.0.0.1", "ssl = off"},
		{settings{"ssl": "off"}, nil, false, "10.0.0.2", ""},
		{settings{"ssl": "on"}, nil, true, "10.0.0.2", ""},
	} {
		got := BlockingSetting(c.user, c.started, c.tls, []netip.Addr{netip.MustParseAddr(c.peer)})
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
