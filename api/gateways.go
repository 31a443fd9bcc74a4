// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/printable"
)

// A gateway is a proxy that leads clients to the primary, and keeps their sessions across a failover. Gateways report
// to the nodes, and this file publishes their reports in the status and the metrics.
//
// A session is pinned if it has state that cannot be moved, such as a temporary table. A limit is a reason why a
// gateway cannot do all its work in one database. It may then have to answer an interrupted commit with SQLSTATE 08007:
// the outcome is unknown. A marker is a message that it writes into the WAL to find that outcome.

// The label values that a gateway may report. Any other is published as otherLabel, to bound the metrics' cardinality.
var (
	gatewayPortLabels   = []string{status.RolePrimary, status.RoleStandby, "passthrough"}
	gatewayReasonLabels = []string{"no primary", "unreachable", "too many", "shut", otherLabel}
	noSparesLabels      = []string{
		view.NoSparesStandby, view.NoSparesFull, view.NoSparesOpenFiles, view.NoSparesLimit, view.NoSparesCodeAtLogin, view.NoSparesLogin, view.NoSparesCheck,
	}
)

const (
	otherLabel  = "other"
	hostnameMax = 64 // HOST_NAME_MAX
)

func knownLabel(word string, words []string) string {
	if slices.Contains(words, word) {
		return word
	}
	return otherLabel
}

// knownCounts returns counts by their knownLabel, or nil if there are none.
func knownCounts(counts map[string]int, words []string) map[string]int {
	if len(counts) == 0 {
		return nil
	}
	known := map[string]int{}
	for word, n := range counts {
		known[knownLabel(word, words)] += n
	}
	return known
}

// gateways returns the linked gateways. A holder of the gateway key can send anything, and it ends up on an operator's
// terminal, so only known labels and printable names pass.
func gateways(v *view.View) []status.Gateway {
	out := make([]status.Gateway, 0, len(v.Gateways))
	for _, g := range v.Gateways {
		to := status.Gateway{Name: sanitizeHostname(g.Name), Address: g.Address, Ports: make([]status.GatewayPort, 0, len(g.Ports))}
		for _, p := range g.Ports {
			refused := map[string]uint64{}
			for why, n := range p.Refused {
				if n > 0 {
					refused[knownLabel(why, gatewayReasonLabels)] += n
				}
			}
			p.Leads, p.Refused = knownLabel(p.Leads, gatewayPortLabels), refused
			to.Ports = append(to.Ports, status.GatewayPort(p))
		}
		to.OtherVersions, to.Machine = differingVersions(v, g), keepHostCharacters(g.Machine, ":")
		to.Pinned, to.NoSpares = knownCounts(g.Pinned, view.PinLabels), knownCounts(g.NoSpares, noSparesLabels)
		for _, l := range g.Limits {
			to.Limits = append(to.Limits, gatewayLimit(l))
		}
		to.MoreLimits = max(g.MoreLimits, 0)
		out = append(out, to)
	}
	return out
}

// differingVersions finds a gateway that has gone on through an update of the nodes. Its image may have no Postgres at all.
func differingVersions(v *view.View, g view.Gateway) (programs []string) {
	if g.Version != v.Version {
		programs = append(programs, "pgquorum")
	}
	if g.Postgres != "" && v.Postgres != "" && g.Postgres != v.Postgres {
		programs = append(programs, "postgres")
	}
	return programs
}

var limitTexts = map[view.LimitCause]string{
	view.LimitCatalogHidden: "a failover would end sessions, because their role may not read the system catalogs",
	view.LimitLoginRefused:  "a failover may end sessions, because the gateway is refused one more connection with their role",
	view.LimitHiddenState:   "a failover would end sessions, because a function may leave state that cannot be moved",
	view.LimitUnknownCode:   "interrupted transactions would get 08007, because they can run code that a rollback may not undo",
	view.LimitNoProbe:       "interrupted commits would get 08007, because the gateway may not ask for transaction IDs and WAL positions",
	view.LimitNoMarkers:     "interrupted autocommit statements may get 08007, because markers need PGQUORUM_GATEWAY_LOGICAL_MARKERS=on or their functions are revoked",
	view.LimitReadsQuery:    "interrupted autocommit statements may get 08007, because a function reads current_query()",
	view.LimitUnlogged:      "a failover would end sessions, because it empties the unlogged tables",
}

func gatewayLimit(l view.GatewayLimit) status.GatewayLimit {
	text, known := limitTexts[l.Cause]
	if !known {
		l.Cause, text = otherLabel, "the gateway reports a limit that this node is too old to explain"
	}
	return status.GatewayLimit{Database: printable.Text(l.Database), Code: string(l.Cause), Object: printable.Text(l.Object), Summary: text}
}

func sanitizeHostname(reported string) string {
	return cmp.Or(keepHostCharacters(reported, ""), "unknown")
}

// keepHostCharacters leaves the characters of a host name, and those of more.
func keepHostCharacters(reported, more string) string {
	name := strings.Map(func(r rune) rune {
		if (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z') || (r >= '0' && r <= '9') || strings.ContainsRune("-._"+more, r) {
			return r
		}
		return -1
	}, reported)
	return name[:min(len(name), hostnameMax)]
}

func gatewayMetrics() []metric {
	labels := []string{"gateway", "port"}
	return []metric{
		{
			"pgquorum_gateway_clients", labels, "Clients connected through a gateway. `port` is `primary`, `standby` or `passthrough` (to the primary, with sessions that are not kept).",
			perPort(func(p status.GatewayPort) float64 { return float64(p.Clients) }), kindGauge,
		},
		{
			"pgquorum_gateway_waiting", labels, "Clients queued at a gateway because no server is available.",
			perPort(func(p status.GatewayPort) float64 { return float64(p.Waiting) }), kindGauge,
		},
		{
			"pgquorum_gateway_waited_total", labels, "Clients that got a server after waiting at a gateway.",
			perPort(func(p status.GatewayPort) float64 { return float64(p.Waited) }), kindCounter,
		},
		{
			"pgquorum_gateway_waited_seconds_total", labels, "Total time that those clients waited.",
			perPort(func(p status.GatewayPort) float64 { return float64(p.WaitedMS) / 1000 }), kindCounter,
		},
		{
			"pgquorum_gateway_refused_total", append(labels, "reason"), "Clients rejected by a gateway, by reason (" + strings.Join(gatewayReasonLabels, ", ") + ").",
			emitRejections, kindCounter,
		},
		{
			"pgquorum_gateway_pinned", []string{"gateway", "reason"}, "Sessions that a failover would end, by reason (" + strings.Join(view.PinLabels, ", ") + ").",
			emitPinned, kindGauge,
		},
		{
			"pgquorum_gateway_interrupted_commits_total", []string{"gateway", "outcome"}, "Commits whose server was lost before it answered, by what the client was told (committed, not committed, unknown).",
			emitInterruptedCommits, kindCounter,
		},
	}
}

// perPort emits a value for each port of each gateway. Gateways that share a name are summed: duplicate series would
// fail the scrape.
func perPort(value func(status.GatewayPort) float64) func(*view.View, func(float64, ...string)) {
	return func(v *view.View, emit func(float64, ...string)) {
		sums := map[[2]string]float64{}
		for _, g := range gateways(v) {
			for _, p := range g.Ports {
				sums[[2]string{g.Name, p.Leads}] += value(p)
			}
		}
		for of, sum := range sums {
			emit(sum, of[0], of[1])
		}
	}
}

// emitRejections emits all reasons from the start, so that rate() sees the first rejection.
func emitRejections(v *view.View, emit func(float64, ...string)) {
	for _, why := range gatewayReasonLabels {
		perPort(func(p status.GatewayPort) float64 { return float64(p.Refused[why]) })(v, func(x float64, labels ...string) {
			emit(x, append(labels, why)...)
		})
	}
}

// emitPinned sums gateways that share a name, like perPort.
func emitPinned(v *view.View, emit func(float64, ...string)) {
	sums := map[[2]string]int{}
	for _, g := range gateways(v) {
		for _, why := range view.PinLabels {
			sums[[2]string{g.Name, why}] += g.Pinned[why]
		}
	}
	for of, sum := range sums {
		emit(float64(sum), of[0], of[1])
	}
}

// emitInterruptedCommits sums gateways that share a name, like perPort.
func emitInterruptedCommits(v *view.View, emit func(float64, ...string)) {
	sums := map[[2]string]int{}
	for _, g := range v.Gateways {
		for outcome, n := range map[string]int{"committed": g.Commits.Committed, "not committed": g.Commits.NotCommitted, "unknown": g.Commits.Unknown} {
			sums[[2]string{sanitizeHostname(g.Name), outcome}] += n
		}
	}
	for of, sum := range sums {
		emit(float64(sum), of[0], of[1])
	}
}
