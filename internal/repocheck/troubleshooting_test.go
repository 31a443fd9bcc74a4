// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"regexp"
	"strings"
	"testing"
)

var (
	alertEntry  = regexp.MustCompile(`- alert: (\w+)`)
	troubleText = regexp.MustCompile(`trouble\(Act\w+, "([^"]{30})`)
)

// TestTroubleshooting: the guide has an entry for every alert, and for every trouble that the node rules report.
func TestTroubleshooting(t *testing.T) {
	page := string(read(t, "docs/guides/troubleshooting.md"))
	alerts := alertEntry.FindAllSubmatch(read(t, "compose/monitoring/alerts.yml"), -1)
	troubles := troubleText.FindAllSubmatch(read(t, "cluster/reconcile.go"), -1)
	if len(alerts) < 10 || len(troubles) < 5 {
		t.Fatalf("only %d alerts and %d troubles found", len(alerts), len(troubles))
	}
	for _, m := range alerts {
		if !strings.Contains(page, "\n### "+string(m[1])+"\n") {
			t.Errorf("the alert %s has no heading", m[1])
		}
	}
	for _, m := range troubles {
		if !strings.Contains(page, string(m[1])) {
			t.Errorf("no answer to %q", m[1])
		}
	}
}
