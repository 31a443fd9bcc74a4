// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pgquorum/pgquorum/api/status"
)

// The lines of `pgquorum status` about the configuration of Postgres, which the cluster replicates in numbered
// versions, and about restarts. In a rolling restart the nodes take Turns. Of a node's configuration, Held are settings
// that it holds back because Postgres did not start with them, Invalid says why Postgres would not start with its
// files, and Refused why an edit was undone.

// describeRestart describes the rolling restart in progress. One that stopped early matters while work is left.
func describeRestart(d status.Doc) string {
	r := d.Restart
	switch {
	case r == nil:
		return ""
	case r.Running:
		text := "in progress"
		if n := len(r.Turns); n > 0 {
			text += ": " + strings.Join(append(slices.Clone(r.Turns[:n-1]), "now "+r.Turns[n-1]), ", ")
		}
		return text + ". `pgquorum restart --cancel` ends it"
	case r.Failure != "" && slices.ContainsFunc(d.Members, func(m status.Member) bool {
		return blocksRestart(m) || (m.Config != nil && len(m.Config.PendingRestart) > 0)
	}):
		return "the last one stopped early: " + plainWords.Replace(r.Failure)
	}
	return ""
}

// blocksRestart reports whether a rolling restart would be refused because of a node's configuration.
func blocksRestart(m status.Member) bool {
	return m.Config != nil && (len(m.Config.Held) > 0 || m.Config.Invalid != "")
}

func describeScheduled(s *status.Scheduled) string {
	if s == nil {
		return ""
	}
	return fmt.Sprintf("switchover from %s to %s at %s UTC. `pgquorum switchover --cancel` cancels it",
		s.From, cmp.Or(s.To, "the best standby"), strings.TrimSuffix(formatTime(s.At), "Z"))
}

// renderConfigNotes lists what is to be known about the configuration. Nodes with the same note share it.
func renderConfigNotes(d status.Doc) string {
	var notes []string
	nodes := map[string][]string{}
	for _, m := range d.Members {
		for _, text := range configNotes(d, m) {
			if nodes[text] == nil {
				notes = append(notes, text)
			}
			nodes[text] = append(nodes[text], m.Name)
		}
	}
	var b strings.Builder
	for _, text := range notes {
		b.WriteString(wrapWhole("", "  ", strings.Join(nodes[text], ", ")+": "+text))
	}
	if d.Config == nil || len(d.Config.Differences) == 0 {
		return b.String()
	}
	for _, x := range d.Config.Differences {
		var parts []string
		for _, group := range groupNodes(x.Values) {
			parts = append(parts, cmp.Or(x.Values[group[0]], "not set")+" on "+strings.Join(group, ", "))
		}
		b.WriteString(wrapWhole("", "  ", x.Name+" differs: "+strings.Join(parts, "; ")))
	}
	return b.String() + wrapWhole("  ", "  ", "`pgquorum config diff` shows the sources, and `pgquorum config reset --node NODE NAME` drops a node's own value")
}

func configNotes(d status.Doc, m status.Member) (all []string) {
	c := m.Config
	if c == nil {
		return nil
	}
	if c.Refused != "" {
		all = append(all, "an edit was taken back: "+c.Refused)
	}
	if len(c.PendingRestart) > 0 {
		text := "pending restart: " + strings.Join(c.PendingRestart, ", ")
		if slices.ContainsFunc(d.Members, blocksRestart) {
			text += ". Fix the TROUBLE above first"
		} else if d.Restart == nil || !d.Restart.Running {
			text += ". Run `pgquorum restart`"
		}
		all = append(all, text)
	}
	if len(c.Raised) > 0 {
		var limits []string
		for _, name := range slices.Sorted(maps.Keys(c.Raised)) {
			limits = append(limits, fmt.Sprintf("%s raised to %d", name, c.Raised[name]))
		}
		all = append(all, strings.Join(limits, ", ")+", because a standby cannot run with lower limits than the primary. `pgquorum restart` lowers them once the primary's settings are lower")
	}
	if d.Config != nil && c.Version < d.Config.Version {
		all = append(all, fmt.Sprintf("does not have version %d of the configuration yet", d.Config.Version))
	}
	return all
}

// wrapWhole wraps text without breaking a word or a `command`, so that names can be searched for and commands copied.
func wrapWhole(label, indent, text string) string {
	var words []string
	for word := range strings.FieldsSeq(text) {
		if n := len(words); n > 0 && strings.HasPrefix(words[n-1], "`pgquorum") && strings.Count(words[n-1], "`") == 1 {
			words[n-1] += " " + word
		} else {
			words = append(words, word)
		}
	}
	var b strings.Builder
	line := label
	for i, word := range words {
		switch {
		case i == 0:
			line += word
		case utf8.RuneCountInString(line+" "+word) > widthMax:
			b.WriteString(line + "\n")
			line = indent + word
		default:
			line += " " + word
		}
	}
	return b.String() + line + "\n"
}
