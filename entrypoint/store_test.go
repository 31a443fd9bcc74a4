// SPDX-License-Identifier: Apache-2.0

package main

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/store"
	"github.com/pgquorum/pgquorum/cluster/store/storetest"
)

// TestStore uses the store by its commands, through the real socket.
func TestStore(t *testing.T) {
	d, closed := storetest.NewService(), ""
	d.Closed = func() string { return closed }
	program := serveLocalSocket(t, api.Options{Node: &singleNode{}, Store: d})
	for _, x := range []struct {
		line string
		code int
		want string
	}{
		{"put lock pg1 --if-absent --ttl 30s", 0, "41\n"},
		{"put lock pg2 --if-absent", 1, "pgquorum: the key has version 41\n"},
		{"put lock pg1 --if-version 41", 0, "43\n"},
		{"get lock", 0, "pg1\n"},
		{"get --linearizable lock", 0, "pg1\n"},
		{"get nothing", 1, "pgquorum: there is no such key\n"},
		{"put lock2 a&b=c", 0, "45\n"},
		{"list lock", 0, "43\tlock\tpg1\n45\tlock2\ta&b=c\n"},
		{"list lock2 --linearizable", 0, "45\tlock2\ta&b=c\n"},
		{"list x", 0, ""},
		{"delete lock --if-version 41", 1, "pgquorum: the key has version 43\n"},
		{"delete lock", 0, ""},
		{"put lock -- -1", 0, "49\n"},
		{"put lock " + strings.Repeat("x", store.MaxValue+1), 1, "pgquorum: a value has at most 16384 bytes\n"},
		{"put lock v --if-version x", 1, "pgquorum: \"x\" is not a version number\n"},
		{"put lock v --if-version=", 1, "pgquorum: \"\" is not a version number\n"}, // from a script whose last put was refused
		{"delete lock --if-version=", 1, "pgquorum: \"\" is not a version number\n"},
		{"put lock v --ttl 1us", 1, "pgquorum: \"1µs\" is not a time to live, such as 30s\n"},
		{"put lock", 2, "pgquorum: give the value\n" + command.Named("store put").Usage()},
	} {
		if code, out := program(append([]string{"store"}, strings.Fields(x.line)...)...); code != x.code || out != x.want {
			t.Errorf("store %.40s: code %d: %q; want %d: %q", x.line, code, out, x.code, x.want)
		}
	}
	if code, out := program("store", "put", "lock", "v", "--if-absent", "--if-version", "7"); code != 2 || !strings.Contains(out, "not both") {
		t.Errorf("two conditions: %d, %q", code, out)
	}
	if code, out := program("store", "put", "", "v"); code != 1 || out != "pgquorum: a key has at least one character\n" {
		t.Errorf("without a key: code %d: %s", code, out)
	}
	closed = "no majority of the nodes is reachable"
	if code, out := program("store", "put", "lock", "v"); code != 1 || !strings.Contains(out, closed+": nothing was done") {
		t.Errorf("without a majority: code %d: %s", code, out)
	}
	if code, out := program("store", "get", "lock"); code != 0 || out != "-1\n" {
		t.Errorf("read without a majority: code %d: %s", code, out)
	}
}
