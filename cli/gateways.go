// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
)

// The part of `pgquorum status` about gateways: the proxies that lead clients to the primary, and keep their sessions
// across a failover. A session is pinned if it has state that cannot be moved. A limit is a reason why a gateway cannot
// do all its work in one database. Missed rules are lines of pg_hba.conf that a gateway does not apply to its clients'
// addresses.

// gatewayRows limits the rows of the gateway table.
const gatewayRows = 8

// renderGateways renders the gateway table, or "" if there are none. If it is too long, gateways with waiting clients
// come first, and the last row sums the rest.
func renderGateways(all []status.Gateway) string {
	if len(all) == 0 {
		return ""
	}
	pinned, noSpares, limits := map[string]uint64{}, map[string]uint64{}, renderLimits(all)
	for _, g := range all {
		for why, n := range g.Pinned {
			pinned[why] += uint64(max(n, 0))
		}
		for why, n := range g.NoSpares {
			noSpares[why] += uint64(max(n, 0))
		}
	}
	if len(all) > gatewayRows {
		all = slices.SortedStableFunc(slices.Values(all), func(a, b status.Gateway) int {
			return cmp.Compare(total(b.Ports).Waiting, total(a.Ports).Waiting)
		})
		shown := gatewayRows - 1
		rest := status.Gateway{Name: fmt.Sprintf("%d more", len(all)-shown), Ports: ports(all[shown:])}
		all = append(all[:shown], rest)
	}
	rows := [][]string{{"GATEWAY", "ADDRESS", "CLIENTS", "WAITING", "REFUSED"}}
	for _, g := range all {
		t, refused := total(g.Ports), uint64(0)
		for _, n := range t.Refused {
			refused += n
		}
		rows = append(rows, []string{g.Name, cmp.Or(g.Machine, g.Address, none), strconv.Itoa(t.Clients), strconv.Itoa(t.Waiting), strconv.FormatUint(refused, 10)})
	}
	return "\n" + renderTable(rows, widthMax) + renderCounts("refused so far: ", total(ports(all)).Refused) +
		renderCounts("sessions that a failover would end: ", pinned) + renderCounts("sessions without spare logins: ", noSpares) + limits
}

// renderLimits renders each limit once, with its databases, however many gateways report it.
func renderLimits(all []status.Gateway) string {
	places, more := map[string][]string{}, 0
	for _, g := range all {
		for _, l := range g.Limits {
			text, place := l.Summary, "a database"
			if l.Object != "" {
				text += " (" + l.Object + ")"
			}
			if l.Database != "" {
				place = "database " + l.Database
			}
			places[text] = append(places[text], place)
		}
		more = max(more, g.MoreLimits)
	}
	var lines []string
	for text, in := range places {
		slices.Sort(in)
		lines = append(lines, wrap("", "In "+strings.Join(slices.Compact(in), ", ")+", "+text+"."))
	}
	slices.Sort(lines)
	if more > 0 {
		lines = append(lines, fmt.Sprintf("Further limits of this kind: %d.\n", more))
	}
	return strings.Join(lines, "")
}

// renderOutdatedGateways is a note and no problem, because an update leaves the gateways running on purpose.
func renderOutdatedGateways(d status.Doc) string {
	var names, programs []string
	for _, g := range d.Gateways {
		if len(g.OtherVersions) > 0 {
			names, programs = append(names, g.Name), append(programs, g.OtherVersions...)
		}
	}
	if len(names) == 0 {
		return ""
	}
	if len(names) > gatewayRows {
		names = append(names[:gatewayRows-1], fmt.Sprintf("%d more", len(names)-gatewayRows+1))
	}
	slices.Sort(programs)
	return wrap("", fmt.Sprintf("Gateways with another version of %s than %s: %s. An older one works until you restart it, by "+
		"`docker compose up -d` or `deploy --restart-gateways`.", strings.Join(slices.Compact(programs), " or "), d.Node, strings.Join(names, ", ")))
}

func renderMissedRules(rules []string) string {
	if len(rules) == 0 {
		return ""
	}
	return wrap("", sentence(status.DescribeMissedRules(rules)))
}

// renderCounts renders a line of counts by reason, or "" if there are none.
func renderCounts(title string, counts map[string]uint64) string {
	var reasons []string
	for _, why := range slices.Sorted(maps.Keys(counts)) {
		reasons = append(reasons, fmt.Sprintf("%d (%s)", counts[why], why))
	}
	if len(reasons) == 0 {
		return ""
	}
	return wrap(title, strings.Join(reasons, ", "))
}

func ports(of []status.Gateway) []status.GatewayPort {
	var all []status.GatewayPort
	for _, g := range of {
		all = append(all, g.Ports...)
	}
	return all
}

func total(ports []status.GatewayPort) status.GatewayPort {
	t := status.GatewayPort{Refused: map[string]uint64{}}
	for _, p := range ports {
		t.Clients += p.Clients
		t.Waiting += p.Waiting
		for why, n := range p.Refused {
			t.Refused[why] += n
		}
	}
	return t
}
