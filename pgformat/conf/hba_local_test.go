// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

func TestUsesPeerOnSocket(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "pg_hba.conf")
	err := os.WriteFile(filepath.Join(dir, "more.conf"), []byte("local all all peer\n"), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	login := GatewayLogin{
		Login:    &clientauth.Login{User: []byte("app"), Database: []byte("shop")},
		MemberOf: func(role string) bool { return role == "staff" }, Matches: strings.Contains,
	}
	for rules, want := range map[string]bool{
		"":                                      false,
		"local all all trust":                   false,
		"local all all md5; local all all peer": false,
		"local shop app trust; local all all peer":        false,
		"local replication all peer; local all all trust": false,
		"local all +guests peer; local all all trust":     false,
		"host all all all ident; local all all trust":     false,

		"local all all peer":                               true,
		"local all all ident":                              true,
		`local all "app" peer map=m; local all all trust`:  true,
		"local all bob,+staff peer; local all all trust":   true,
		"local /sho all peer; local all all trust":         true,
		"local sameuser all trust; local all all peer":     true,
		"host all all all trust; local all all peer":       true,
		"include more.conf; local all all trust":           true,
		"local all app \\\r\n peer\r; local all all trust": true,
	} {
		err := os.WriteFile(file, []byte(strings.ReplaceAll(rules, ";", "\n")), 0o600)
		if err != nil {
			t.Fatal(err)
		}
		if login.UsesPeerOnSocket(Disk{}, file) != want {
			t.Errorf("%q: want %t", rules, want)
		}
	}
}
