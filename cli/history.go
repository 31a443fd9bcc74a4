// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/pgquorum/pgquorum/api/doctor"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// `pgquorum history` lists the changes of primary, and `pgquorum explain` tells of one why it happened, how long the
// outage was, and what may be lost. Both read the status: Changes has the outages, and History the recent decisions of
// the cluster.
//
// An epoch is the term of office of one primary. A change has the time at which the previous primary went Down, and
// that at which the next one Served clients. One outage may span several epochs, if an elected primary fails before it
// serves. MayLack means that acknowledged commits may be missing.

// History lists the changes of primary.
func History(ctx context.Context, c Call) int {
	a, code, done := c.parse("history")
	if done {
		return code
	}
	d, err := c.client().status(ctx)
	if err != nil {
		return c.fail(err)
	}
	if a.Bool(command.JSON) {
		return printJSON(c, orEmpty(d.Changes), exitOK)
	}
	fmt.Fprint(c.Stdout, renderChanges(d.Changes))
	return exitOK
}

// Explain explains the last change of primary, or that of the given epoch.
func Explain(ctx context.Context, c Call) int {
	a, code, done := c.parse("explain")
	if done {
		return code
	}
	cl := c.client()
	d, err := cl.status(ctx)
	if err != nil {
		return c.fail(err)
	}
	epoch := d.Epoch
	if a.Given(command.Epoch) {
		if epoch, err = strconv.ParseUint(a.Text(command.Epoch), 10, 64); err != nil {
			fmt.Fprintf(c.Stderr, "%q is not an epoch: pgquorum history lists them\n", a.Text(command.Epoch))
			return exitUsage
		}
	}
	i := slices.IndexFunc(d.Changes, func(h status.Change) bool { return h.Epoch == epoch })
	if i < 0 {
		return c.fail(fmt.Errorf("nothing is known of epoch %d: pgquorum history lists the others", epoch))
	}
	var without []string
	var discarded []discardedBy
	all, _ := cl.fetchDiscarded(ctx, d) // the status already shows unreachable nodes
	for _, x := range all {
		if x.Epoch == epoch && (x.Transactions > 0 || x.Why != "") {
			without, discarded = append(without, x.summary()), append(discarded, x)
		}
	}
	if a.Bool(command.JSON) {
		events := slices.DeleteFunc(d.History, func(e status.Event) bool { return e.Epoch != epoch })
		return printJSON(c, explanation{d.Changes[i], describeOutageLoss(d.Changes, d.Changes[i]), orEmpty(events), orEmpty(discarded)}, exitOK)
	}
	if d.Primary == "" && !a.Given(command.Epoch) {
		fmt.Fprint(c.Stdout, wrap("now       ", "there is no primary: "+doctor.NoPrimary(d))+"\nThe last change of the primary:\n\n")
	}
	fmt.Fprint(c.Stdout, renderExplanation(d, d.Changes[i], without...))
	return exitOK
}

// explanation is the output of explain --json.
type explanation struct {
	status.Change
	Lost      string         `json:"lost,omitempty"`
	Events    []status.Event `json:"events"`
	Discarded []discardedBy  `json:"discarded"`
}

// reasonMin is the minimum width of the reason column. Longer reasons wrap.
const reasonMin = 24

func renderChanges(list []status.Change) string {
	rows, reasons := [][]string{{"PRIMARY", "SINCE (UTC)", "OUTAGE", "EPOCH"}}, []string{"WHY"}
	for _, h := range list {
		reason := changeReason(h)
		if h.Machine != "" { // a column would leave no room for the reason
			reason = strings.TrimSuffix("on "+h.Machine+": "+reason, ": "+none)
		}
		rows, reasons = append(rows, []string{h.Primary, formatTime(h.Served), outage(h), fmt.Sprint(h.Epoch)}), append(reasons, reason)
	}
	lines := strings.Split(renderTable(rows, widthMax-reasonMin-2), "\n")[:len(rows)]
	width := 0
	for _, line := range lines {
		width = max(width, utf8.RuneCountInString(line))
	}
	var b strings.Builder
	for i, line := range lines {
		b.WriteString(wrap(fmt.Sprintf("%-*s  ", width, line), reasons[i]))
	}
	return b.String()
}

func changeReason(h status.Change) string {
	text := cmp.Or(h.Why, none)
	if h.MayLack && !h.Planned {
		text += "; commits may be lost"
	}
	return text
}

func outage(h status.Change) string {
	switch {
	case h.OutageMS != nil:
		return seconds(*h.OutageMS)
	case outageStartUnknown(h):
		return "unknown"
	}
	return none
}

// outageStartUnknown reports whether an outage has ended whose start is unknown.
func outageStartUnknown(h status.Change) bool {
	return h.Before != "" && h.Down == "" && h.Served != ""
}

// lossByCause has what a change that may lack commits has lost, where its cause tells.
var lossByCause = map[cluster.Cause]string{
	cluster.CauseRecovery:    "possibly commits that only the lost nodes had. They may still be on those nodes' old volumes",
	cluster.CauseUndo:        "what was written after the upgrade",
	cluster.CauseRestore:     "what was written after the target of the restore",
	cluster.CauseUndoRestore: "what was written after the restore",
}

// describeLoss describes which acknowledged commits a change may have lost (PROTOCOL 5.9.d), or returns "" if that is
// unknown.
func describeLoss(h status.Change) string {
	switch {
	case h.MayLack:
		return cmp.Or(lossByCause[cluster.Cause(h.Cause)],
			"possibly the last commits, because PGQUORUM_DURABILITY was async, an operator passed --may-lose-commits, or no node had all of its WAL: see pgquorum discarded")
	case h.Before == "" || h.Why == "":
		return ""
	}
	return "nothing that was acknowledged, unless a client did not wait for a standby (by a lower synchronous_commit, an unlogged table, or a cancelled COMMIT)"
}

// describeOutageLoss is describeLoss for the whole outage that a change ended. An earlier primary may have lost commits
// and never served.
func describeOutageLoss(all []status.Change, h status.Change) string {
	for _, e := range slices.Backward(all) { // from h back to the last primary that served
		switch {
		case e.Epoch >= h.Epoch:
		case h.MayLack || e.Served != "":
			return describeLoss(h)
		case e.MayLack:
			return describeLoss(e) + fmt.Sprintf(". That was just before: pgquorum explain %d", e.Epoch)
		}
	}
	return describeLoss(h)
}

// outageSteps divides an outage: the time until the election began, the steps of the new primary, and the rest.
func outageSteps(d status.Doc, h status.Change) (steps []status.Timing) {
	// If an earlier election belongs to the same outage, the time before this one is not that of the detection.
	retried := slices.ContainsFunc(d.Changes, func(c status.Change) bool { return c.Epoch < h.Epoch && c.Down == h.Down })
	down, errDown := time.Parse(time.RFC3339, h.Down)
	for _, e := range d.History {
		if e.Epoch != h.Epoch {
			continue
		}
		at, errAt := time.Parse(time.RFC3339, e.At)
		if e.What == "begin_election" && len(steps) == 0 && !retried && errDown == nil && errAt == nil && !at.Before(down) {
			name := "detection"
			if h.Cause == string(cluster.CauseSwitchover) {
				name = "stopping the old primary"
			}
			steps = append(steps, status.Timing{Name: name, MS: at.Sub(down).Milliseconds()})
		}
		if e.What == "admitted" { // a later one belongs to a restart
			return withRest(append(steps, e.Timings...), h.OutageMS)
		}
	}
	return steps
}

// withRest adds what the steps leave of the outage: mostly the time that raft takes to commit the election's beginning.
func withRest(steps []status.Timing, outageMS *int64) []status.Timing {
	if outageMS == nil {
		return steps
	}
	rest := *outageMS
	for _, t := range steps {
		rest -= t.MS
	}
	if rest <= 0 {
		return steps
	}
	return append(steps, status.Timing{Name: "the rest", MS: rest})
}

// stepNames has plainer words for the tasks of a change of primary.
var stepNames = map[string]string{
	"fence": "leaving the old primary", "close_gate": "blocking clients", "promote": "promotion", "admit": "admitting clients",
	"storing_the_promise": "storing the new epoch",
}

// eventNames does the same for the decisions in the history.
var eventNames = map[string]string{
	"initialized": "founded", "change_d": "changing the synchronous nodes", "merge_d": "changing the synchronous nodes",
	"settle_d": "synchronous nodes changed", "order_name": "membership",
}

// renderExplanation renders one change with its decisions and discarded transactions.
func renderExplanation(d status.Doc, h status.Change, without ...string) string {
	var b strings.Builder
	head := func(key, text string) { b.WriteString(wrap(fmt.Sprintf("%-9s ", key), text)) }
	head("primary", view.WithMachine(h.Primary, h.Machine)+", in epoch "+fmt.Sprint(h.Epoch))
	if h.Before != "" {
		head("before", h.Before)
	}
	head("why", cmp.Or(h.Why, none))
	switch {
	case h.OutageMS != nil:
		head("outage", fmt.Sprintf("%s: no primary from %s until %s (UTC, by the nodes' clocks)", seconds(*h.OutageMS), formatTime(h.Down), formatTime(h.Served)))
	case outageStartUnknown(h):
		head("outage", "until "+formatTime(h.Served)+" (UTC). It began before the current nodes started, so its length is unknown")
	case h.Down != "" && h.Epoch == d.Epoch && d.Phase != string(cluster.PhaseElecting):
		head("outage", "since "+formatTime(h.Down)+" (UTC): "+h.Primary+" is being promoted")
	case h.Down != "":
		head("outage", "since "+formatTime(h.Down)+" (UTC): this primary never accepted clients")
	}
	if text := describeOutageLoss(d.Changes, h); text != "" {
		head("lost", text)
	}
	if len(without) > 0 {
		head("discarded", strings.Join(without, ", ")+". To see what they changed: pgquorum discarded")
	}
	b.WriteString("\n")
	known := false
	for _, e := range d.History {
		if e.Epoch != h.Epoch {
			continue
		}
		known = true
		label := "             "
		if _, clock, ok := strings.Cut(e.At, "T"); ok {
			label = strings.TrimSuffix(clock, "Z") + " "
		}
		text := strings.TrimSuffix(cmp.Or(eventNames[e.What], strings.ReplaceAll(e.What, "_", " "))+": "+e.Detail, ": ")
		if e.Rule != "" {
			text += " [" + e.Rule + "]"
		}
		b.WriteString(wrap(label, text))
		for _, r := range e.Reports {
			b.WriteString(wrap(strings.Repeat(" ", len(label)+2), r))
		}
	}
	if steps := outageSteps(d, h); len(steps) > 0 {
		b.WriteString("\n")
		for _, t := range steps {
			fmt.Fprintf(&b, "%s took %.3f s\n", cmp.Or(stepNames[t.Name], strings.ReplaceAll(t.Name, "_", " ")), float64(t.MS)/1000)
		}
	}
	if !known {
		b.WriteString("The steps are no longer available: only those of recent changes are kept.\n")
	}
	return b.String()
}
