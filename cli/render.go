// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// The text of `pgquorum status`. From top to bottom it has a heading, the findings (what is wrong, with the remedy), a
// table of the nodes, and notes on single nodes. Package verdict judges and words the first two, and this file lays
// them out.
//
// In PhaseFollowing the cluster is a standby of another site, and has its own table.

// commandLine is a heading line whose text may have a command to copy, or "" without text.
func commandLine(label, text string) string {
	if text == "" {
		return ""
	}
	return wrapWhole(label, strings.Repeat(" ", len(label)), text)
}

// plainWords words for the status what nodes say in the protocol's terms, or for a reader of another command.
var plainWords = strings.NewReplacer("durability set", "set of synchronous nodes", "the founder", "the first node", ". See pgquorum status", "")

// renderStatus formats the status as text, at most 80 columns wide.
func renderStatus(d status.Doc, verbose bool) string {
	v := verdict.Of(d)
	parts := []string{renderHeading(d, v, verbose)}
	for _, f := range v.Findings {
		parts = append(parts, renderFinding(f))
	}
	if d.Phase == status.PhasePlain {
		return strings.Join(parts, "\n")
	}
	rows, notes := memberRows(d, verbose), memberNotes(d, verbose)
	if d.Phase == status.PhaseFollowing {
		rows, notes = followerRows(d), followerNotes(d)
	}
	parts = append(parts, renderTable(rows, widthMax)+renderGateways(d.Gateways)+renderOutdatedGateways(d)+renderMissedRules(d.MissedRules))
	if notes != "" {
		parts = append(parts, notes)
	}
	return strings.Join(parts, "\n")
}

func renderHeading(d status.Doc, v verdict.Verdict, verbose bool) string {
	var b strings.Builder
	head := func(key, text string) {
		if text != "" {
			b.WriteString(wrap(fmt.Sprintf("%-9s ", key), text))
		}
	}
	b.WriteString(wrapWhole("", "  ", v.Headline))
	head("primary", v.Primary)
	head("redundant", v.Redundant)
	if verbose {
		head("backups", v.Backups+backupDetails(cmp.Or(d.Backups, d.LastBackups)))
		head("version", describeVersions(d))
	} else {
		b.WriteString(commandLine("backups   ", v.Backups))
	}
	head("checksums", v.Checksums)
	head("next step", v.NextStep)
	if verbose || slices.ContainsFunc(d.Members, func(m status.Member) bool { return m.Data != 0 && m.Image != m.Data }) {
		head("postgres", describeMajorVersions(d))
	}
	if verbose && d.Cluster == "" {
		head("node", d.Node)
	} else if verbose {
		head("cluster", fmt.Sprintf("%s, epoch %d, timeline %d, %s", d.Cluster, d.Epoch, d.Timeline, d.Phase))
		head("leader", fmt.Sprintf("%s (raft leader); seen from %s", cmp.Or(d.Leader, "none known"), d.Node))
		head("commits", describeCommits(d))
		head("free", describeFreeSpace(d.Members))
	}
	b.WriteString(commandLine("upgrade   ", d.Upgrade) + commandLine("restore   ", d.Restore))
	head("switching", d.Switchover)
	return b.String() + commandLine("restart   ", describeRestart(d)) + commandLine("scheduled ", describeScheduled(d.Scheduled))
}

// renderFinding begins a new line for the remedy.
func renderFinding(f verdict.Finding) string {
	code := ""
	if f.Code != "" {
		code = " [" + string(f.Code) + "]"
	}
	if f.Remedy == "" {
		return paragraph("", f.Label+f.Text, code)
	}
	return paragraph("", f.Label+f.Text, "") + paragraph("  ", f.Remedy, code)
}

// paragraph keeps a docker command at the end of text on one line, after the suffix.
func paragraph(margin, text, suffix string) string {
	text, command, found := strings.Cut(text, "\ndocker ")
	if found {
		command = "  docker " + command + "\n"
	}
	return wrapWhole(margin, "  ", text+suffix) + command
}

// backupDetails continues the line about the backups.
func backupDetails(b *status.Backups) (text string) {
	if b == nil {
		return ""
	}
	if b.Last != "" {
		text += fmt.Sprintf("; newest base backup %.16s by %s, %s", formatTime(b.Last), b.By, bytesize.Format(b.Bytes))
	}
	if b.EncryptedSince != "" {
		text += fmt.Sprintf("; encrypted since %.19s UTC", formatTime(b.EncryptedSince))
	}
	if b.Tried != "" {
		text += fmt.Sprintf("; restore test passed on %.16s, in %d s", formatTime(b.Tried), b.TriedS)
	}
	return text
}

func memberNotes(d status.Doc, verbose bool) string {
	var b strings.Builder
	for _, m := range d.Members {
		for _, text := range notesOn(m) {
			b.WriteString(wrap(m.Name+": ", text))
		}
	}
	b.WriteString(renderConfigNotes(d))
	if verbose && d.Decision != "" {
		b.WriteString(wrap("last decision on "+d.Node+": ", plainWords.Replace(d.Decision)))
	}
	return b.String()
}

// notesOn returns the notes about one member.
func notesOn(m status.Member) (all []string) {
	if m.Said != "" { // the output of a user's script that has failed
		all = append(all, m.Said)
	}
	if m.WhyNot != "" && m.State != status.StateUnreachable { // that is a finding
		all = append(all, plainWords.Replace(m.WhyNot))
	}
	all = append(all, m.Advice...)
	if k := m.WALKept; k != nil {
		all = append(all, describeRetainedWAL(*k))
	}
	return all
}

// describeRetainedWAL describes the WAL retained for an absent node, or the consequence of having none.
func describeRetainedWAL(k status.Kept) string {
	switch {
	case k.Gone:
		return "no WAL is retained for it: if the WAL it needs is gone, it is cloned when it returns"
	case k.Most == 0:
		return bytesize.Format(k.Bytes) + " of WAL retained for it"
	}
	return fmt.Sprintf("%s of WAL retained for it, at most %s", bytesize.Format(k.Bytes), bytesize.Format(k.Most))
}

// describeCommits describes which nodes hold an acknowledged commit.
func describeCommits(d status.Doc) string {
	text := describeDurability(d.Durability, d)
	if p := d.Durability.Pending; p != nil && describeDurability(*p, d) != text {
		text += "; changing: " + describeDurability(*p, d)
	}
	return text
}

func describeDurability(u status.Durability, d status.Doc) string {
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
	case len(others) == len(u.Set): // none of them is the primary, as during an election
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

// describeVersions lists the version on each node, or just the version if all agree.
func describeVersions(d status.Doc) string {
	where := map[string][]string{}
	for _, m := range d.Members {
		where[cmp.Or(m.Version, "unknown")] = append(where[cmp.Or(m.Version, "unknown")], m.Name)
	}
	if len(where) <= 1 {
		return d.Version
	}
	var parts []string
	for _, v := range slices.Sorted(maps.Keys(where)) {
		parts = append(parts, v+" on "+strings.Join(where[v], ", "))
	}
	return strings.Join(parts, "; ")
}

// describeFreeSpace lists the free disk space of the nodes that report it.
func describeFreeSpace(members []status.Member) string {
	free := map[string]string{}
	for _, m := range members {
		if m.DiskFree != 0 {
			free[m.Name] = bytesize.Format(m.DiskFree)
		}
	}
	var parts []string
	for _, group := range groupNodes(free) {
		parts = append(parts, free[group[0]]+" on "+strings.Join(group, ", "))
	}
	return strings.Join(parts, "; ")
}

// describeMajorVersions reports the major version of the data, and images with a newer one.
func describeMajorVersions(d status.Doc) string {
	data, images := 0, map[int][]string{}
	for _, m := range d.Members {
		if m.Data != 0 {
			data = max(data, m.Data)
			images[m.Image] = append(images[m.Image], m.Name)
		}
	}
	if len(images) == 0 {
		return ""
	}
	if d.Upgrade != "" || (len(images) == 1 && images[data] != nil) {
		return strconv.Itoa(data)
	}
	var text strings.Builder
	fmt.Fprintf(&text, "data %d", data)
	for _, image := range slices.Backward(slices.Sorted(maps.Keys(images))) {
		fmt.Fprintf(&text, ", image %d", image)
		if len(images) > 1 {
			text.WriteString(" on " + strings.Join(images[image], " and "))
		}
	}
	if len(images) > 1 {
		return text.String()
	}
	return text.String() + ": `pgquorum upgrade` does a dry run on a copy first"
}

func memberRows(d status.Doc, verbose bool) [][]string {
	rows := [][]string{{"NAME", "ROLE", "STATE", "LAG", "SYNC", "FREE"}}
	if verbose {
		rows[0] = []string{"NAME", "ROLE", "STATE", "TL", "LSN", "LAG", "SYNC", "LEASE", "EPOCH"}
	}
	if d.HasSeveralMachines() {
		rows[0] = append(rows[0], "MACHINE")
	}
	for _, m := range d.Members {
		cells := memberCells(m)
		cells["STATE"] = stateWord(d, m)
		var row []string
		for _, column := range rows[0] {
			row = append(row, cmp.Or(cells[column], none))
		}
		rows = append(rows, row)
	}
	return rows
}

// memberCells returns what is known of a member, by column.
func memberCells(m status.Member) map[string]string {
	r := map[string]string{"NAME": m.Name, "ROLE": m.Role, "LSN": m.LSN, "SYNC": "no", "MACHINE": m.Machine}
	if m.Joining {
		r["ROLE"] = "joining"
	}
	if m.Timeline != 0 {
		r["TL"] = strconv.FormatUint(uint64(m.Timeline), 10)
	}
	if m.LagBytes != nil {
		r["LAG"] = bytesize.Format(*m.LagBytes)
	}
	if m.LagSeconds != nil && *m.LagSeconds > 1 { // a second passes between two polls
		r["LAG"] = strings.TrimPrefix(fmt.Sprintf("%s, %d s", r["LAG"], *m.LagSeconds), ", ")
	}
	switch {
	case m.Role == status.RolePrimary || m.Role == status.RoleWitness:
		r["SYNC"] = none
	case m.Sync:
		r["SYNC"] = "yes"
	}
	if m.Role == status.RolePrimary && m.LeaseMS > 0 {
		r["LEASE"] = fmt.Sprintf("%.1f s", float64(m.LeaseMS)/1000)
	}
	if m.Epoch != 0 {
		r["EPOCH"] = strconv.FormatUint(m.Epoch, 10)
	}
	if m.DiskFree != 0 {
		r["FREE"] = bytesize.Format(m.DiskFree)
	}
	return r
}

// stateWord is a member's state for people.
func stateWord(d status.Doc, m status.Member) string {
	for _, p := range d.Problems.With("postgres_suspended") {
		if string(p.Node) == m.Name && m.State == status.StateServing {
			return "suspended"
		}
	}
	if m.State == status.StateFenced { // it streams from no primary, which is normal in a restart or an election
		return "detached"
	}
	return m.State
}
