// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/manual"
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
		fmt.Fprintf(&b, "| [Pgquorum%s](../guides/troubleshooting.md#pgquorum%s) | %s | `%s` | %s |\n", a.name, strings.ToLower(a.name), plain.Replace(a.means), a.condition, a.lasts)
	}
	manual.Table(t, page, b.String(), *rewrite)
}

// sharedFields says which fields of CommandBody each command takes.
var sharedFields = map[cluster.Op]string{
	cluster.OpSwitchover: "`leader` (the current primary, not the Raft leader); optionally `candidate`, `scheduled_at` and `may_lose_slots`",
	cluster.OpFailover:   "`may_lose_commits` (true or false), or `candidate` for a switchover",
	cluster.OpAdd:        "`node`",
	cluster.OpRemove:     "`node`",
}

// TestOperationsDoc writes the tables of commands and store operations in docs/reference/api.md.
func TestOperationsDoc(t *testing.T) {
	const page = "../docs/reference/api.md"
	var b strings.Builder
	b.WriteString("| POST to | Equivalent command | JSON body |\n|---|---|---|\n")
	for _, o := range cluster.Operations() {
		if o.HTTP != "" && !o.Asks {
			var fields []string
			if _, shared := bodyOf(o.Op).(*CommandBody); !shared {
				for f := range reflect.TypeOf(bodyOf(o.Op)).Elem().Fields() {
					if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); f.Type.Kind() != reflect.Interface { // those are rejected
						fields = append(fields, "`"+name+"`")
					}
				}
			}
			fmt.Fprintf(&b, "| `%s` | `pgquorum %s` | %s |\n", o.HTTP, o.Op, cmp.Or(strings.Join(fields, ", "), sharedFields[o.Op]))
		}
	}
	manual.Table(t, page, b.String(), *rewrite)

	b.Reset()
	b.WriteString("| Command | SQL function | HTTP request | Description |\n|---|---|---|---|\n")
	for _, o := range cluster.StoreOperations() {
		function := ""
		if o.SQL {
			function = "`" + strings.ReplaceAll(string(o.Op), " ", "_") + "`"
		}
		fmt.Fprintf(&b, "| `pgquorum %s` | %s | `%s` | %s |\n", o.Op, function, o.HTTP, o.Help)
	}
	manual.Table(t, page, b.String(), *rewrite)
}
