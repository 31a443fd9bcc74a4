// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cli/doctor"
	"github.com/pgquorum/pgquorum/cluster"
)

// History lists the changes of the primary.
func History(ctx context.Context, c Call) int {
	if _, code, done := c.parse("history", 0, func(*flag.FlagSet) {}); done {
		return code
	}
	d, err := c.client().status(ctx)
	if err != nil {
		return c.fail(err)
	}
	fmt.Fprint(c.Stdout, changes(d.Changes))
	return exitOK
}

// Explain says what happened when the primary changed, the last time or in the epoch that is named.
func Explain(ctx context.Context, c Call) int {
	rest, code, done := c.parse("explain [EPOCH]", 1, func(*flag.FlagSet) {})
	if done {
		return code
	}
	cl := c.client()
	d, err := cl.status(ctx)
	if err != nil {
		return c.fail(err)
	}
	epoch := d.Epoch
	if len(rest) > 0 {
		if epoch, err = strconv.ParseUint(rest[0], 10, 64); err != nil {
			fmt.Fprintf(c.Stderr, "%q is no epoch: pgquorum history lists them\n", rest[0])
			return exitUsage
		}
	}
	i := slices.IndexFunc(d.Changes, func(h status.Change) bool { return h.Epoch == epoch })
	if i < 0 {
		return c.fail(fmt.Errorf("nothing is known of epoch %d: pgquorum history lists the others", epoch))
	}
	var without []string
	all, _ := cl.discarded(ctx, d) // who does not answer has his own line in the status
	for _, x := range all {
		if x.Epoch == epoch && (x.Transactions > 0 || x.Why != "") {
			without = append(without, x.sum())
		}
	}
	if d.Primary == "" && len(rest) == 0 {
		fmt.Fprint(c.Stdout, wrap("now       ", "there is no primary: "+doctor.NoPrimary(d))+"\nThe last change of the primary:\n\n")
	}
	fmt.Fprint(c.Stdout, explain(d, d.Changes[i], without...))
	return exitOK
}

// reasonMin is how many columns a reason has at least. A longer one takes more lines.
const reasonMin = 24

func changes(list []status.Change) string {
	rows, reasons := [][]string{{"PRIMARY", "SINCE (UTC)", "OUTAGE", "EPOCH"}}, []string{"WHY"}
	for _, h := range list {
		rows, reasons = append(rows, []string{h.Primary, day(h.Served), outage(h), fmt.Sprint(h.Epoch)}), append(reasons, why(h))
	}
	lines := strings.Split(table(rows, widthMax-reasonMin-2), "\n")[:len(rows)]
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

func why(h status.Change) string {
	text := cmp.Or(h.Why, none)
	if h.MayLack {
		text += "; commits lost?"
	}
	return text
}

func outage(h status.Change) string {
	switch {
	case h.OutageMS != nil:
		return seconds(*h.OutageMS)
	case unseen(h):
		return "unknown"
	}
	return none
}

// unseen reports whether it is not known when an outage began that has ended.
func unseen(h status.Change) bool { return h.Before != "" && h.Down == "" && h.Served != "" }

// day is a time without its fraction: 2026-12-23 17:05:12.
func day(at string) string {
	if at == "" {
		return none
	}
	date, clock, _ := strings.Cut(at, "T")
	clock, _, _ = strings.Cut(clock, ".")
	return date + " " + clock
}

// lost says whether commits are missing since a change that clients were told are done (PROTOCOL 5.9.d); empty: it is not known.
func lost(h status.Change) string {
	switch {
	case h.MayLack && h.Why == cluster.CauseRecovery.Because(""):
		return "perhaps commits that only the lost nodes had. If their old volumes are still there, they have them"
	case h.MayLack && h.Why == cluster.CauseUndo.Because(""):
		return "what was written after the upgrade"
	case h.MayLack:
		return "perhaps the last commits, because PGQUORUM_DURABILITY was async, or an operator accepted it (--may-lose-commits): pgquorum discarded"
	case h.Before == "" || h.Why == "":
		return ""
	}
	return "nothing that was acknowledged, unless a client did not wait for a standby (by a lower synchronous_commit, or a cancelled COMMIT)"
}

// lostInOutage is lost for the whole outage that a change has ended. An earlier primary may have given commits up, and never served.
func lostInOutage(all []status.Change, h status.Change) string {
	for _, e := range slices.Backward(all) {
		switch {
		case e.Epoch >= h.Epoch:
		case h.MayLack || e.Served != "":
			return lost(h)
		case e.MayLack:
			return lost(e) + fmt.Sprintf(". That was just before: pgquorum explain %d", e.Epoch)
		}
	}
	return lost(h)
}

// explain is one change with all that was decided, and the transactions that it went on without.
func explain(d status.Doc, h status.Change, without ...string) string {
	var b strings.Builder
	head := func(key, text string) { b.WriteString(wrap(fmt.Sprintf("%-9s ", key), text)) }
	head("primary", h.Primary+", in epoch "+fmt.Sprint(h.Epoch))
	if h.Before != "" {
		head("before", h.Before)
	}
	head("why", cmp.Or(h.Why, none))
	switch {
	case h.OutageMS != nil:
		head("outage", fmt.Sprintf("%s: nobody served from %s until %s (UTC, by the clocks of the nodes)", seconds(*h.OutageMS), day(h.Down), day(h.Served)))
	case unseen(h):
		head("outage", "until "+day(h.Served)+" (UTC). It began before the nodes that ended it were started, so its length is not known")
	case h.Down != "" && h.Epoch == d.Epoch && d.Phase != string(cluster.PhaseElecting):
		head("outage", "since "+day(h.Down)+" (UTC): "+h.Primary+" is being promoted")
	case h.Down != "":
		head("outage", "since "+day(h.Down)+" (UTC): this primary did not get to serve")
	}
	if text := lostInOutage(d.Changes, h); text != "" {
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
		text := strings.TrimSuffix(strings.ReplaceAll(e.What, "_", " ")+": "+e.Detail, ": ")
		if e.Rule != "" {
			text += " [" + e.Rule + "]"
		}
		b.WriteString(wrap(label, text))
		for _, r := range e.Reports {
			b.WriteString(wrap(strings.Repeat(" ", len(label)+2), r))
		}
		for _, t := range e.Timings {
			b.WriteString(wrap(strings.Repeat(" ", len(label)+2), fmt.Sprintf("%s took %s", strings.ReplaceAll(t.Name, "_", " "), seconds(t.MS))))
		}
	}
	if !known {
		b.WriteString("The steps are forgotten: only those of the last changes are kept.\n")
	}
	return b.String()
}
