// SPDX-License-Identifier: Apache-2.0

package config

import (
	"strings"
	"testing"
)

// TestHostNames: each list is read on the node of its first entry.
func TestHostNames(t *testing.T) {
	long := strings.Repeat("x", 60)
	for _, c := range []struct{ peers, hostname, names string }{
		{"shop_pg_1,Shop_PG_2,_3rd_", "Shop_pg_1", "shop-pg-1 shop-pg-2 3rd"},
		{"db.site1,db.site2,witness.site3", "db.site1", "db-site1 db-site2 witness"},
		{"db.a.example.com.,db.b.example.com", "db.a", "db-a-example-com db-b-example-com"},
		{"1.pg,2.pg,3pg", "1.pg", "1 2 3pg"},
		{"a=db_1:7000,b=db-1,c=[fd00::1]:7000", "db_1", "a b c"},
		{"east=10.0.0.1,west=10.0.0.2", "east", "east west"},
		{"db." + long + ".a,db." + long + ".b", "db." + long + ".a", ""},
	} {
		cfg, _, err := Parse(envWith("PGQUORUM_PEERS="+c.peers), nil, c.hostname, noFiles)
		if err != nil {
			t.Errorf("%s: %v", c.peers, err)
			continue
		}
		var names []string
		for _, m := range cfg.Members {
			if names = append(names, string(m.Name)); !m.Name.Valid() || !strings.Contains(strings.ToLower(c.peers), m.Host) {
				t.Errorf("%s: member %+v", c.peers, m)
			}
		}
		if got := strings.Join(names, " "); c.names != "" && got != c.names || cfg.Self != cfg.Members[0] {
			t.Errorf("%s: names %s, self %+v", c.peers, got, cfg.Self)
		}
	}
	for _, c := range []struct{ peers, hostname, want string }{
		{"db_1,db-1", "db_1", "as NAME=HOST"},
		{"db.site1,db.site2", "db", "the hostname db is not in PGQUORUM_PEERS"},
		{"pg1,pg1234" + long, "pg1", "cannot be looked up"},
		{"pg1,a.b=pg2", "pg1", "a node's name must be"},
	} {
		if _, _, err := Parse(envWith("PGQUORUM_PEERS="+c.peers), nil, c.hostname, noFiles); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", c.peers, err)
		}
	}
}

func TestPeerForms(t *testing.T) {
	for _, c := range []struct {
		env  []string
		host string
		want Peer
	}{
		{envWith("PGQUORUM_PEERS=pg1:7001; pg2:7002\n pg3,"), "pg2", Peer{"pg2", "pg2", 7002}},
		{envWith("PGQUORUM_PEERS=pg1.example.com,pg2.example.com,pg3"), "pg2.internal", Peer{"pg2", "pg2.example.com", 7432}},
		{envWith("PGQUORUM_NODE=PG3"), "whatever", Peer{"pg3", "pg3", 7432}},
		{envWith("PGQUORUM_PEERS=10.0.0.1,10.0.0.2,10.0.0.3", "PGQUORUM_NODE=10.0.0.3"), "x", Peer{"10-0-0-3", "10.0.0.3", 7432}},
		{envWith("PGQUORUM_PEERS=10.0.0.1,[fd00::2]:7001,10.0.0.3", "PGQUORUM_ADVERTISE=10.0.0.1"), "x", Peer{"10-0-0-1", "10.0.0.1", 7432}},
		{envWith("PGQUORUM_PEERS=only"), "only", Peer{"only", "only", 7432}},
		{envWith("PGQUORUM_PEERS=0123456789ab,b,c"), "0123456789ab", Peer{"0123456789ab", "0123456789ab", 7432}},
	} {
		cfg, _, err := Parse(c.env, nil, c.host, noFiles)
		if err != nil || cfg.Self != c.want {
			t.Errorf("%q: got %+v, %v", c.env[len(baseEnv):], cfg.Self, err)
		}
	}
}

func TestRandomHostname(t *testing.T) {
	_, _, err := Parse(baseEnv, nil, "3f9a2c1b5d60", noFiles)
	if err == nil || !strings.Contains(err.Error(), "set hostname:") || !strings.Contains(err.Error(), "random one that Docker generated") {
		t.Errorf("got %v", err)
	}
}
