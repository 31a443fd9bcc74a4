// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// A user's ssl or listen_addresses can keep the other nodes from replicating from this server, which may show only
// when it becomes the primary. This file finds such values for the status. They are reported and never overridden,
// because the operator may have closed the port on purpose. listen_addresses changes only at a start, so both the
// configured value (user) and that of the running server (started) count.

// BlockingSetting describes a user setting that keeps the other nodes from connecting, now or after the next restart,
// with the remedy; it returns "" if there is none (PROTOCOL 12.2.d). started are the running server's settings, and
// peers the other nodes' addresses.
func BlockingSetting(user, started map[string]string, replTLS bool, peers []netip.Addr) string {
	const effect, remedy = "keeps the other nodes from connecting to this Postgres", "Remove it from postgresql.conf or the command line, or by ALTER SYSTEM RESET"
	if v, set := user["ssl"]; set && replTLS && !guc.On(v) {
		return fmt.Sprintf("the setting ssl = %.10s %s, because replication uses TLS. %s", v, effect, remedy)
	}
	if !slices.ContainsFunc(peers, func(a netip.Addr) bool { return !a.IsLoopback() }) {
		return ""
	}
	if OnlyLoopback(user) {
		return fmt.Sprintf("the setting listen_addresses = '%.60s' %s. %s", user["listen_addresses"], effect, remedy)
	}
	if OnlyLoopback(started) {
		return fmt.Sprintf("the former setting listen_addresses = '%.60s' still %s. Restart this container", started["listen_addresses"], effect)
	}
	return ""
}

// OnlyLoopback reports whether a server with these settings cannot be reached from another machine or container.
func OnlyLoopback(settings map[string]string) bool {
	list, set := settings["listen_addresses"]
	for host := range strings.SplitSeq(list, ",") {
		host = strings.Trim(host, "\t \"")
		if a, _ := netip.ParseAddr(host); host != "" && !strings.EqualFold(host, "localhost") && !a.IsLoopback() {
			return false
		}
	}
	return set
}

// UnheardAddress describes a listen_addresses that leaves out an address at which the other nodes reach this one, with the
// remedy; it returns "" if there is none. A host name may stand for any address.
func UnheardAddress(user, started map[string]string, reached []netip.Addr) string {
	for _, at := range reached {
		const text = "the %ssetting listen_addresses = '%.60s' leaves out %s, where the other nodes look for this Postgres. %s"
		if !listensOn(user, at) {
			return fmt.Sprintf(text, "", user["listen_addresses"], at, "Add it, or remove the setting")
		}
		if !listensOn(started, at) {
			return fmt.Sprintf(text, "former ", started["listen_addresses"], at, "Restart this container")
		}
	}
	return ""
}

func listensOn(settings map[string]string, at netip.Addr) bool {
	list, set := settings["listen_addresses"]
	for host := range strings.SplitSeq(list, ",") {
		host = strings.Trim(host, "\t \"")
		a, err := netip.ParseAddr(host)
		switch {
		case host == "" || strings.EqualFold(host, "localhost"):
		case err != nil, a.WithZone("") == at, a.IsUnspecified() && a.Is4() == at.Is4():
			return true
		}
	}
	return !set || at.IsLoopback()
}
