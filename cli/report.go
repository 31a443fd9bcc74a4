// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cli/doctor"
)

// explainedChanges is how many changes of primary a report explains in detail.
const explainedChanges = 3

// Report prints the diagnostics for a bug report. It contains no secrets: each section includes only what it names.
func Report(ctx context.Context, c Call) int {
	if _, code, done := c.parse("report", 0, func(*flag.FlagSet) {}); done {
		return code
	}
	c.redact = true
	part := func(title string, lines ...string) {
		text := strings.TrimRight(strings.Join(lines, "\n"), "\n")
		fmt.Fprintf(c.Stdout, "\n== %s\n\n%s\n", title, text)
	}
	fmt.Fprintf(c.Stdout, "A report of pgquorum, %s.\nIt has no passwords or keys. It names hosts, databases and extensions: read it before you publish it.\n",
		time.Now().UTC().Format("2006-01-02 15:04:05 UTC"))
	part("versions", "pgquorum "+c.Version, "postgres "+strings.TrimSpace(c.Getenv("PG_MAJOR")+" "+c.Getenv("PG_VERSION")), runtime.GOOS+"/"+runtime.GOARCH)
	x := c.diagnose(ctx)
	part("doctor", renderChecks(x.checks))
	d := x.status
	if x.err != nil {
		part("status", x.err.Error())
	} else {
		for i := range d.Members {
			d.Members[i].Said = "" // the output of a user's script
		}
		part("status", Render(d))
		part("history", renderChanges(d.Changes))
		for _, h := range d.Changes[max(0, len(d.Changes)-explainedChanges):] {
			part(fmt.Sprintf("explain %d", h.Epoch), renderExplanation(d, h))
		}
	}
	same := map[string][]string{} // nodes by their settings
	for _, node := range slices.Sorted(maps.Keys(x.settings)) {
		text := strings.Join(doctor.Lines(x.settings[node]), "\n")
		same[text] = append(same[text], node)
	}
	for _, text := range slices.Sorted(maps.Keys(same)) {
		part("settings of Postgres on "+strings.Join(same[text], ", "), text)
	}
	part("environment", c.Settings...)
	if x.err == nil {
		fmt.Fprint(c.Stdout, "\n== status --json, with the recent events\n\n")
		if err := writeJSON(c.Stdout, d); err != nil {
			return c.fail(fmt.Errorf("print the status: %w", err))
		}
	}
	return exitOK
}
