// SPDX-License-Identifier: Apache-2.0

package api

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/tools/manual"
)

// TestMetricsDoc writes the tables of docs/reference/metrics.md.
func TestMetricsDoc(t *testing.T) {
	const page = "../docs/reference/metrics.md"
	var b strings.Builder
	b.WriteString("| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n")
	for _, m := range append(viewMetrics(), counters()...) {
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", m.name, m.kind, strings.Join(m.labels, ", "), m.help)
	}
	manual.Table(t, page, b.String(), *rewrite)

	b.Reset()
	b.WriteString("| Alert | Meaning | Condition | For |\n|---|---|---|---|\n")
	plain := strings.NewReplacer("{{ $labels.instance }}", "NODE", "{{ $labels.peer }}", "NODE", "{{ $labels.gateway }}", "NAME", "{{ $labels.reason }}", "REASON")
	for _, a := range alerts {
		fmt.Fprintf(&b, "| [Pgquorum%s](../guides/troubleshooting.md#%s) | %s | `%s` | %s |\n", a.name, a.runbook, plain.Replace(a.means), a.condition, a.lasts)
	}
	manual.Table(t, page, b.String(), *rewrite)
}

// TestOperationsDoc writes the tables of commands and store operations in docs/reference/api.md.
func TestOperationsDoc(t *testing.T) {
	const page = "../docs/reference/api.md"
	var b strings.Builder
	b.WriteString("| POST to | Equivalent command | JSON body |\n|---|---|---|\n")
	for _, s := range command.All() {
		if path, posted := strings.CutPrefix(s.Route, "POST "); posted {
			var fields []string
			for _, p := range bodyParams(s) {
				fields = append(fields, "`"+p.Key()+"`")
			}
			fmt.Fprintf(&b, "| `%s` | `pgquorum %s` | %s |\n", path, s.Op, strings.Join(fields, ", "))
		}
	}
	manual.Table(t, page, b.String(), *rewrite)

	b.Reset()
	b.WriteString("| Command | SQL function | HTTP request | Description |\n|---|---|---|---|\n")
	for _, o := range command.StoreCommands() {
		function := ""
		for _, f := range o.Functions {
			function = "`" + o.FunctionName(f) + "`"
		}
		fmt.Fprintf(&b, "| `pgquorum %s` | %s | `%s` | %s |\n", o.Op, function, o.Route, o.Help)
	}
	manual.Table(t, page, b.String(), *rewrite)
}
