// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"fmt"
	"strings"
	"testing"
)

// TestHBARequest: what is checked is what Postgres reads.
func TestHBARequest(t *testing.T) {
	long := strings.Repeat("a", 63)
	for parameters, want := range map[string]string{
		"user a database b":           "a b false",
		"database  user a":            "a a false",
		"options user user a":         "a a false",
		"user " + long + "b":          long + " " + long + " false",
		"user a replication Ye":       "a a true",
		"user a replication of":       "a a false",
		"user a replication database": "a a false",
		"user a user b":               "invalid startup packet: it has two values for user",
	} {
		c := &Client{startupMessage: []byte("size\x00\x03\x00\x00" + strings.ReplaceAll(parameters+"  ", " ", "\x00"))}
		r, err := c.HBARequest()
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintf("%s %s %t", r.Login.User, r.Login.Database, r.Login.Physical)
		}
		if got != want {
			t.Errorf("%s: %s, want %s", parameters, got, want)
		}
	}
}
