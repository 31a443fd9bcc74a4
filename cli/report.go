// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/doctor"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// explainedChanges is how many changes of primary a report explains in detail.
const explainedChanges = 3

// Report prints the diagnostics for a bug report. It contains no secrets: each section includes only what it names.
func Report(ctx context.Context, c Call) int {
	a, code, done := c.parse("report")
	if done {
		return code
	}
	c.redact = true
	if a.Bool(command.JSON) {
		return printJSON(c, c.reportDocument(c.diagnose(ctx)), exitOK)
	}
	part := func(title string, lines ...string) {
		text := strings.TrimRight(strings.Join(lines, "\n"), "\n")
		fmt.Fprintf(c.Stdout, "\n== %s\n\n%s\n", title, text)
	}
	fmt.Fprintf(c.Stdout, "A report of pgquorum, %s.\nIt has no passwords or keys. It names hosts, databases and extensions: read it before you publish it.\n",
		time.Now().UTC().Format("2006-01-02 15:04:05 UTC"))
	part("versions", "pgquorum "+c.Version, "postgres "+c.postgresVersion(), platform)
	x := c.diagnose(ctx)
	part("doctor", renderChecks(x.checks))
	d := x.status
	if x.err != nil {
		part("status", x.err.Error())
	} else {
		part("status", renderStatus(d, true))
		part("history", renderChanges(d.Changes))
		// An epoch, the term of one primary, may have further outages after its election. Only its first entry is
		// explained.
		elected := slices.CompactFunc(slices.Clone(d.Changes), func(a, b status.Change) bool { return a.Epoch == b.Epoch })
		for _, h := range elected[max(0, len(elected)-explainedChanges):] {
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
	if x.err != nil {
		return exitOK
	}
	fmt.Fprint(c.Stdout, "\n== status --json, with the recent events\n\n")
	return printJSON(c, d, exitOK)
}

const platform = runtime.GOOS + "/" + runtime.GOARCH

func (c Call) postgresVersion() string {
	return strings.TrimSpace(c.Getenv("PG_MAJOR") + " " + c.Getenv("PG_VERSION"))
}

// reportDocument is the output of report --json.
type reportDocument struct {
	At          string              `json:"at"`
	Version     string              `json:"version"`
	Postgres    string              `json:"postgres"`
	Platform    string              `json:"platform"`
	Checks      []status.Check      `json:"checks"`
	Status      *status.Doc         `json:"status"`
	NoStatus    string              `json:"no_status,omitempty"` // why Status is null
	Settings    map[string][]string `json:"settings"`            // by node
	Environment []string            `json:"environment"`
}

func (c Call) reportDocument(x diagnosis) reportDocument {
	r := reportDocument{
		At: time.Now().UTC().Format(time.RFC3339), Version: c.Version, Postgres: c.postgresVersion(), Platform: platform,
		Checks: x.checks, Status: &x.status, Settings: map[string][]string{}, Environment: orEmpty(c.Settings),
	}
	if x.err != nil {
		r.Status, r.NoStatus = nil, x.err.Error()
	}
	for node, settings := range x.settings {
		r.Settings[node] = orEmpty(doctor.Lines(settings))
	}
	return r
}

// withoutSecrets removes from a status what may quote data or the value of a setting.
func withoutSecrets(d status.Doc) status.Doc {
	d.RemoveDetails()
	if d.Config != nil {
		for _, x := range d.Config.Differences {
			numberHiddenValues(x)
		}
	}
	return d
}

// numberHiddenValues replaces checksums by numbers. Even a short checksum would narrow down a published PIN.
func numberHiddenValues(x status.Difference) {
	for i, nodes := range groupNodes(x.Values) {
		if value := x.Values[nodes[0]]; strings.HasPrefix(value, cluster.HiddenValue) || !guc.IsPublic(x.Name, value) {
			for _, node := range nodes {
				x.Values[node] = fmt.Sprintf("hidden value %d", i+1)
			}
		}
	}
}
