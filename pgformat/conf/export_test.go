// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"net"
	"strings"
)

// Columns are those of Postgres' view pg_hba_file_rules.
func (r HBARule) Columns() string {
	kind := ""
	for name, kinds := range connectionTypes {
		if kinds == r.kinds {
			kind = name
		}
	}
	list := func(words []hbaEntry) string {
		var out []string
		for _, w := range words {
			out = append(out, w.text)
		}
		return strings.Join(out, ",")
	}
	address, mask := r.host, ""
	if r.all {
		address = "all"
	}
	if r.net.IsValid() {
		address, mask = r.net.Addr().String(), net.IP(net.CIDRMask(r.net.Bits(), r.net.Addr().BitLen())).String()
	}
	return strings.Join([]string{kind, list(r.databases), list(r.users), address, mask, r.method}, "|")
}
