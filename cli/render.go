// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cli/doctor"
)

const (
	widthMax = 80
	nameMin  = 4
	none     = "-"
)

// Render is the status as text for people, at most 80 columns wide.
func Render(d status.Doc) string {
	var b strings.Builder
	head := func(key, text string) {
		if text != "" {
			b.WriteString(wrap(fmt.Sprintf("%-9s ", key), text))
		}
	}
	making := d.Forming != "" && d.Cluster != "" // there are no data to tell of
	if making {
		b.WriteString(wrap("", sentence(d.Forming)))
	} else {
		head(primary(d))
	}
	for _, a := range doctor.Alarms(d) {
		head(a.Name, a.Text)
	}
	if d.Cluster != "" && !making {
		head("cluster", fmt.Sprintf("%s, epoch %d, timeline %d, %s", d.Cluster, d.Epoch, d.Timeline, d.Phase))
		head("leader", fmt.Sprintf("%s (of raft: it decides); seen from %s", cmp.Or(d.Leader, "none known"), d.Node))
		if w := d.Waits; w != nil {
			head("commits", fmt.Sprintf("WAIT for %d s now: %s", w.MS/1000, w.Why))
			head("needed", commits(d))
		} else {
			head("commits", commits(d))
		}
		head("redundant", redundant(d))
		if d.Backups != nil {
			head("backups", backups(*d.Backups))
		}
	} else {
		head("node", d.Node)
	}
	head("version", versions(d))
	if text := majors(d.Members); text != "" && d.Upgrade == "" {
		head("postgres", text)
	}
	head("upgrade", d.Upgrade)
	head("update", d.Update)
	b.WriteString("\n" + table(memberRows(d.Members), widthMax) + gateways(d.Gateways))
	notes := strings.Builder{}
	for _, m := range d.Members {
		for _, text := range notesOn(m) {
			notes.WriteString(wrap(m.Name+": ", text))
		}
	}
	notes.WriteString(differences(d.Members))
	if d.Decision != "" {
		rule := ""
		if d.Rule != "" {
			rule = " [" + d.Rule + "]"
		}
		notes.WriteString(wrap("last decision on "+d.Node+": ", d.Decision+rule))
	}
	if notes.Len() > 0 {
		b.WriteString("\n" + notes.String())
	}
	return b.String()
}

// primary is the first line of the status: who it is, or why there is none.
func primary(d status.Doc) (key, text string) {
	chosen := slices.IndexFunc(d.Members, func(m status.Member) bool { return m.Role == status.RolePrimary })
	switch {
	case d.Primary != "":
		return "primary", d.Primary
	case d.Phase == status.PhaseRemoved:
		return "REMOVED", d.Forming
	case d.Phase == status.PhaseWaiting:
		return "primary", "none, and this node waits: " + d.Forming
	case d.Forming != "":
		return "primary", "none, the cluster is not formed yet: " + d.Forming
	case d.Lacking != "":
		return "primary", "none: " + d.Lacking
	case d.Phase == status.PhaseForming:
		return "primary", "not known here: this node waits to be let into the cluster. Ask another node for the status"
	case chosen >= 0:
		return "primary", "none: " + d.Members[chosen].Name + " was chosen, and does not accept clients now"
	}
	return "primary", "none, " + d.Phase
}

// backups says what could be restored, and how sure that is.
func backups(b status.Backups) string {
	at := func(clock string) string { return strings.Replace(clock[:min(16, len(clock))], "T", " ", 1) }
	text := "none is known yet: the first one is not complete, or the bucket has not been read since the start"
	if b.Last == "" && b.Lacking != "" {
		return b.Lacking
	}
	if b.Last != "" {
		text = fmt.Sprintf("of any moment since %s UTC, %d s behind; newest base backup %s by %s, %d MB", at(b.Since), b.BehindS, at(b.Last), b.By, b.Bytes>>20)
	}
	if b.Tried != "" {
		text += fmt.Sprintf("; restored as a trial on %s, in %d s", at(b.Tried), b.TriedS)
	}
	if b.Doing != "" {
		text += "; now " + b.Doing
	}
	if b.Lacking != "" {
		text += ". " + b.Lacking
	}
	return text
}

// notesOn are the sentences about one member.
func notesOn(m status.Member) (all []string) {
	if m.Said != "" {
		all = append(all, m.Said)
	}
	all = append(all, doctor.Needs(m)...)
	if m.WhyNot != "" {
		all = append(all, m.WhyNot)
	}
	all = append(all, m.Advice...)
	if k := m.WALKept; k != nil {
		all = append(all, kept(*k))
	}
	return all
}

// differences lists each difference once, with all nodes that have it.
func differences(members []status.Member) string {
	var b strings.Builder
	said := map[string]bool{}
	for _, m := range members {
		for _, text := range m.Differs {
			var names []string
			for _, o := range members {
				if slices.Contains(o.Differs, text) {
					names = append(names, o.Name)
				}
			}
			if !said[text] {
				b.WriteString(wrap(strings.Join(names, ", ")+": ", text))
			}
			said[text] = true
		}
	}
	return b.String()
}

// kept says how much WAL is kept for a node that is away, or what happens to the node without it.
func kept(k status.Kept) string {
	switch {
	case k.Gone:
		return "no WAL is kept for it: if what it needs is gone, it is cloned when it comes back"
	case k.Most == 0:
		return size(k.Bytes) + " of WAL are kept for it"
	}
	return fmt.Sprintf("%s of WAL are kept for it, at most %s", size(k.Bytes), size(k.Most))
}

// commits says on which nodes an acknowledged commit is.
func commits(d status.Doc) string {
	text := promise(d.Durability, d)
	if p := d.Durability.Pending; p != nil {
		text += "; changing: " + promise(*p, d)
	}
	return text
}

func promise(u status.Durability, d status.Doc) string {
	var others []string
	for _, n := range u.Set {
		if !isPrimary(d, n) {
			others = append(others, n)
		}
	}
	switch {
	case u.Mode == "async":
		return "acknowledged by the primary alone (async)"
	case u.K == 0:
		return "acknowledged by the primary alone: no standby is in sync"
	case len(others) == len(u.Set):
		return fmt.Sprintf("on %d of %s", u.K+1, strings.Join(others, ", "))
	case len(others) == u.K:
		return "on the primary and " + strings.Join(others, ", ")
	}
	return fmt.Sprintf("on the primary and %d of %s", u.K, strings.Join(others, ", "))
}

func isPrimary(d status.Doc, name string) bool {
	return slices.ContainsFunc(d.Members, func(m status.Member) bool {
		return m.Name == name && m.Role == status.RolePrimary
	})
}

// versions says which version runs on which node, or only the version when it is the same everywhere.
func versions(d status.Doc) string {
	where := map[string][]string{}
	for _, m := range d.Members {
		where[cmp.Or(m.Version, "unknown")] = append(where[cmp.Or(m.Version, "unknown")], m.Name)
	}
	if len(where) == 1 {
		return d.Version
	}
	var parts []string
	for _, v := range slices.Sorted(maps.Keys(where)) {
		parts = append(parts, v+" on "+strings.Join(where[v], ", "))
	}
	return strings.Join(parts, "; ")
}

// majors says that images are newer than the data; empty: they are not.
func majors(members []status.Member) string {
	data, images := 0, map[int][]string{}
	for _, m := range members {
		if m.Data != 0 {
			data = max(data, m.Data)
			images[m.Image] = append(images[m.Image], m.Name)
		}
	}
	if len(images) == 0 || len(images) == 1 && images[data] != nil {
		return ""
	}
	text := fmt.Sprintf("data %d", data)
	for _, image := range slices.Backward(slices.Sorted(maps.Keys(images))) {
		text += fmt.Sprintf(", image %d", image)
		if len(images) > 1 {
			text += " on " + strings.Join(images[image], " and ")
		}
	}
	if len(images) > 1 {
		return text
	}
	return text + ": `pgquorum upgrade` first tries it on a copy"
}

func redundant(d status.Doc) string {
	if d.Redundant {
		return "yes"
	}
	if d.Primary == "" {
		return "no, there is no primary"
	}
	streaming, data, voters := 0, 0, 0
	for _, m := range d.Members {
		if m.Role != status.RoleLearner {
			voters++
		}
		if m.Role == status.RoleWitness && !m.Linked {
			return "no, the witness " + m.Name + " is not there"
		}
		if m.Role != status.RolePrimary && m.Role != status.RoleWitness {
			data++
			if m.Streaming {
				streaming++
			}
		}
	}
	if streaming == data && voters == 2 {
		return "no, only 2 nodes vote: add a third one"
	}
	if streaming == data && slices.ContainsFunc(d.Members, func(m status.Member) bool { return m.Trouble != "" }) {
		return "no, see TROUBLE below"
	}
	return fmt.Sprintf("no, %d of %d standbys stream", streaming, data)
}

// table puts two blanks between the columns. If that is too wide it puts one, and then it cuts the names short.
func table(rows [][]string, most int) string {
	columns := len(rows[0])
	widths, sum := make([]int, columns), 0
	for i := range columns {
		for _, r := range rows {
			widths[i] = max(widths[i], utf8.RuneCountInString(r[i]))
		}
		sum += widths[i]
	}
	gap := "  "
	if sum+2*(columns-1) > most {
		gap = " "
	}
	if over := sum + len(gap)*(columns-1) - most; over > 0 {
		widths[0] = max(nameMin, widths[0]-over)
	}
	var b strings.Builder
	for _, r := range rows {
		line := ""
		for i, cell := range r {
			if i == 0 {
				cell = cut(cell, widths[0])
			}
			line += cell + strings.Repeat(" ", max(0, widths[i]-utf8.RuneCountInString(cell))) + gap
		}
		b.WriteString(strings.TrimRight(line, " ") + "\n")
	}
	return b.String()
}

func memberRows(list []status.Member) [][]string {
	rows := [][]string{{"NAME", "ROLE", "STATE", "TL", "LSN", "LAG", "SYNC", "LEASE", "EPOCH"}}
	for _, m := range list {
		rows = append(rows, row(m))
	}
	return rows
}

func row(m status.Member) []string {
	r := []string{m.Name, m.Role, m.State, none, cmp.Or(m.LSN, none), none, "no", none, none}
	if m.Timeline != 0 {
		r[3] = strconv.FormatUint(uint64(m.Timeline), 10)
	}
	if m.LagBytes != nil {
		r[5] = size(*m.LagBytes)
	}
	switch {
	case m.Role == status.RolePrimary || m.Role == status.RoleWitness:
		r[6] = none
	case m.Sync:
		r[6] = "yes"
	}
	if m.Role == status.RolePrimary && m.LeaseMS > 0 {
		r[7] = fmt.Sprintf("%.1f s", float64(m.LeaseMS)/1000)
	}
	if m.Epoch != 0 {
		r[8] = strconv.FormatUint(m.Epoch, 10)
	}
	return r
}

// size is at most 7 characters.
func size(n uint64) string {
	units := []string{"B", "kB", "MB", "GB", "TB", "PB", "EB"}
	i := 0
	f := float64(n)
	for f >= 1000 && i < len(units)-1 {
		f, i = f/1024, i+1
	}
	if i == 0 || f >= 10 {
		return fmt.Sprintf("%.0f %s", f, units[i])
	}
	return fmt.Sprintf("%.1f %s", f, units[i])
}

func cut(s string, width int) string {
	if utf8.RuneCountInString(s) <= width {
		return s
	}
	return string([]rune(s)[:width-1]) + "~"
}

// wrap breaks text at blanks, and indents all lines after the first to the width of the label. A word that is too long for a line is
// broken. A command in a line of its own at the end stays whole, so that it can be copied.
func wrap(label, text string) string {
	text, command, found := strings.Cut(text, "\ndocker ")
	if found {
		command = "  docker " + command + "\n"
	}
	indent := utf8.RuneCountInString(label)
	if indent > widthMax-reasonMin {
		label, indent = cut(label, widthMax/2), widthMax/2
	}
	room := widthMax - indent
	var lines []string
	line := ""
	for _, word := range strings.Fields(text) {
		for utf8.RuneCountInString(word) > room {
			if line != "" {
				lines, line = append(lines, line), ""
			}
			r := []rune(word)
			lines, word = append(lines, string(r[:room])), string(r[room:])
		}
		if line != "" && utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) > room {
			lines, line = append(lines, line), ""
		}
		line = strings.TrimPrefix(line+" "+word, " ")
	}
	if line != "" || len(lines) == 0 {
		lines = append(lines, line)
	}
	return label + strings.Join(lines, "\n"+strings.Repeat(" ", indent)) + "\n" + command
}
