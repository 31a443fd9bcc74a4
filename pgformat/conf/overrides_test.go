// SPDX-License-Identifier: Apache-2.0

package conf

import "testing"

func TestCorrections(t *testing.T) {
	for _, c := range []struct{ name, given, want string }{ // want is empty if the value stays
		{"max_wal_senders", "9", "14"},
		{"max_wal_senders", "10", ""},
		{"max_replication_slots", "010", "14"}, // octal
		{"max_connections", "3", "10"},
		{"max_connections", "many", ""}, // Postgres rejects it itself
		{"wal_sender_timeout", "60", "5s"},
		{"wal_sender_timeout", "0.2 s", "5s"},
		{"wal_sender_timeout", "0", ""},
		{"wal_receiver_timeout", "1min", ""},
		{"transaction_timeout", "30", "5s"},
		{"transaction_timeout", "1s", ""},
		{"pre_auth_delay", "2000ms", "0"},
		{"post_auth_delay", "0s", ""},
		{"db_user_namespace", "true", "off"},
		{"ssl_max_protocol_version", "tlsv1.1", "TLSv1.2"},
		{"ssl_max_protocol_version", "", ""},
		{"unix_socket_directories", "", "/ours"},
		{"unix_socket_directories", "@pg,.", "/ours,@pg,."},
		{"unix_socket_directories", "@pg,/tmp", "/tmp,@pg"},
		{"unix_socket_directories", ` "/a b", @pg`, ""},
		{"unix_socket_permissions", "0070", "0770"},
		{"unix_socket_permissions", "0600", ""},
	} {
		got := ""
		for _, made := range Corrections(map[string]string{c.name: c.given}, "/ours") {
			got += made.Value
		}
		if got != c.want {
			t.Errorf("%s = %q becomes %q, want %q", c.name, c.given, got, c.want)
		}
	}
}
