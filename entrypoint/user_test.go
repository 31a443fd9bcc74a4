// SPDX-License-Identifier: Apache-2.0

package main

import (
	"slices"
	"strings"
	"testing"
)

// TestMalformedUserLines: a malformed line neither hides a later entry nor is read as ID 0.
func TestMalformedUserLines(t *testing.T) {
	isPostgres := func(name string, _ int) bool { return name == postgresUser }
	for _, line := range []string{
		"", "# comment", "+::::::", "postgres", "postgres:x:5:5", "postgres:x::5::/h:", "postgres:x:5:x::/h:",
		"postgres:x:99999999999999999999:5::/h:", "other:x:5:5:" + strings.Repeat("x", 100_000) + ":/h:",
	} {
		if u, ok := parsePasswd(line+"\n", isPostgres); ok {
			t.Errorf("passwd line %.40q is read as %+v", line, u)
		}
		u, ok := parsePasswd(line+"\n postgres:x:26:0::/home/pg:\r\n", isPostgres)
		if !ok || u.UID != 26 || u.GID != 0 || u.Home != "/home/pg" {
			t.Errorf("after passwd line %.40q: got %+v", line, u)
		}
	}
	for _, line := range []string{
		"", "#old:x:5:postgres", "+:::", "g:x::postgres", "g:x:five:postgres", "g:x:5",
		"g:x:5:" + strings.Repeat("x,", 600_000),
	} {
		if got := parseGroups(line+"\nssl-cert:x:101:postgres", postgresUser, 26); !slices.Equal(got, []int{26, 101}) {
			t.Errorf("after group line %.40q: got %v", line, got)
		}
	}
}

func TestUsers(t *testing.T) {
	u, ok := parsePasswd("root:x:0:0::/root:/bin/sh\npostgres:x:999:998::/var/lib/postgresql:/bin/bash\n# x\n",
		func(name string, _ int) bool { return name == "postgres" })
	if !ok || u.UID != 999 || u.GID != 998 || u.Home != "/var/lib/postgresql" {
		t.Errorf("got %+v", u)
	}
	got := parseGroups("ssl-cert:x:101:x,postgres\npostgres:x:998:postgres\nother:x:5:postgresql\n", "postgres", 998)
	if !slices.Equal(got, []int{998, 101}) {
		t.Errorf("got %v", got)
	}
}
