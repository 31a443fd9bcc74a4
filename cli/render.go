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
	"github.com/pgquorum/pgquorum/cli/doctor"
	"github.com/pgquorum/pgquorum/cluster"
)

// commandLine is a heading line whose text may have a command to copy, or "" without text.
func commandLine(label, text string) string {
	if text == "" {
		return ""
	}
	return wrapWhole(label, strings.Repeat(" ", len(label)), text)
}

// plainWords words for the status what nodes say in the protocol's terms, or for a reader of another command.
var plainWords = strings.NewReplacer("durability set", "set of synchronous nodes", "the founder", "the first node", ". See pgquorum status", "")

// Render formats the status as text, at most 80 columns wide.
func Render(d status.Doc) string {
	if d.Phase == status.PhaseFollowing {
		return renderStandbyCluster(d)
	}
	var b strings.Builder
	head := func(key, text string) {
		if text != "" {
			b.WriteString(wrap(fmt.Sprintf("%-9s ", key), text))
		}
	}
	bootstrapping := d.Forming != "" && d.Cluster != "" // there is no data to report on yet
	if bootstrapping {
		b.WriteString(wrap("", sentence(d.Forming)))
	} else {
		head(primaryLine(d))
	}
	for _, a := range doctor.Alarms(d) {
		head(a.Name, a.Text)
	}
	if d.Cluster != "" && !bootstrapping {
		head("cluster", fmt.Sprintf("%s, epoch %d, timeline %d, %s", d.Cluster, d.Epoch, d.Timeline, d.Phase))
		head("leader", fmt.Sprintf("%s (raft leader); seen from %s", cmp.Or(d.Leader, "none known"), d.Node))
		if w := d.Waits; w != nil {
			head("commits", fmt.Sprintf("WAIT for %d s now: %s", w.MS/1000, w.Why))
			head("needed", describeCommits(d))
		} else {
			head("commits", describeCommits(d))
		}
		head("redundant", describeRedundancy(d))
		if d.Backups != nil {
			head("backups", describeBackups(*d.Backups))
		}
	} else {
		head("node", d.Node)
	}
	head("version", describeVersions(d))
	head("postgres", describeMajorVersions(d))
	head("free", describeFreeSpace(d.Members))
	head("upgrade", d.Upgrade)
	head("restore", d.Restore)
	head("update", d.Update)
	head("switching", d.Switchover)
	b.WriteString(commandLine("restart   ", describeRestart(d)) + commandLine("scheduled ", describeScheduled(d.Scheduled)))
	b.WriteString("\n" + renderTable(memberRows(d.Members), widthMax) + renderGateways(d.Gateways) + renderMissedRules(d.MissedRules))
	notes := strings.Builder{}
	notes.WriteString(renderProblems(d))
	for _, m := range d.Members {
		for _, text := range notesOn(m) {
			notes.WriteString(wrap(m.Name+": ", text))
		}
	}
	notes.WriteString(renderConfigNotes(d))
	if d.Decision != "" {
		notes.WriteString(wrap("last decision on "+d.Node+": ", plainWords.Replace(d.Decision)))
	}
	if notes.Len() > 0 {
		b.WriteString("\n" + notes.String())
	}
	return b.String()
}

// primaryLine returns the first line of the status: the primary, or why there is none.
func primaryLine(d status.Doc) (key, text string) {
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
		return "primary", "unknown: this node is waiting to join the cluster. Run pgquorum status on another node"
	case chosen >= 0:
		return "primary", "none: " + d.Members[chosen].Name + " was elected, but is not accepting clients"
	}
	return "primary", "none, " + d.Phase
}

// describeBackups describes the recovery window, and when it was last tested.
func describeBackups(b status.Backups) string {
	at := func(clock string) string { return strings.Replace(clock[:min(16, len(clock))], "T", " ", 1) }
	second := func(clock string) string { return strings.Replace(clock[:min(19, len(clock))], "T", " ", 1) } // the minute alone would be too early to restore
	text := "not known yet: the bucket is being read, or the first base backup is being taken and tested, unless a problem is named below"
	if b.Last == "" && b.Lacking != "" {
		return b.Lacking
	}
	switch {
	case b.Since != "":
		text = fmt.Sprintf("restorable to any time since %s UTC, %d s behind", second(b.Since), b.BehindS)
	case b.Restorable == "no" && b.Last == "":
		text = "nothing can be restored from the current folder: it has no complete base backup"
	case b.Restorable == "no":
		text = "the newest commits cannot be restored"
	case b.Last != "":
		text = "unknown: the bucket has not been checked lately"
	}
	if b.Last != "" {
		text += fmt.Sprintf("; newest base backup %s by %s, %d MB", at(b.Last), b.By, b.Bytes>>20)
	}
	if b.EncryptedSince != "" {
		text += "; encrypted since " + second(b.EncryptedSince) + " UTC"
	}
	if b.Tried != "" {
		text += fmt.Sprintf("; restore test passed on %s, in %d s", at(b.Tried), b.TriedS)
	}
	if b.Doing != "" {
		text += "; now " + b.Doing
	}
	if b.Lacking != "" {
		text += ". " + b.Lacking
	}
	return text
}

// notesOn returns the notes about one member.
func notesOn(m status.Member) (all []string) {
	if m.Said != "" {
		all = append(all, m.Said)
	}
	if m.WhyNot != "" {
		all = append(all, plainWords.Replace(m.WhyNot))
	}
	all = append(all, m.Advice...)
	if k := m.WALKept; k != nil {
		all = append(all, describeRetainedWAL(*k))
	}
	return all
}

// inHeading are the problems for which the top of the status has a line.
var inHeading = []cluster.ProblemCode{
	cluster.ProblemNoPrimary, cluster.ProblemPaused, cluster.ProblemReadOnly, cluster.ProblemOneCopy, cluster.ProblemCommitsWait,
	cluster.ProblemNotRedundant, cluster.ProblemUpdate, cluster.ProblemBackupPartial, cluster.ProblemBackupNone,
}

// renderProblems lists all other problems. Nodes with the same warning share it.
func renderProblems(d status.Doc) string {
	var shown cluster.Problems
	nodes := map[cluster.Problem][]string{}
	for _, p := range d.AllProblems() {
		node := cmp.Or(string(p.Node), "cluster")
		if !p.Serious() {
			p.Node = ""
		}
		if nodes[p] == nil && !slices.Contains(inHeading, p.Code) {
			shown = append(shown, p)
		}
		nodes[p] = append(nodes[p], node)
	}
	var b strings.Builder
	for _, p := range shown {
		label, text := strings.Join(nodes[p], ", ")+": ", p.String()
		if p.Serious() {
			text = "TROUBLE: " + text
		}
		text, command, found := strings.Cut(text, "\ndocker ")
		b.WriteString(wrapWhole(label, strings.Repeat(" ", min(len(label), widthMax/4)), text+" ["+string(p.Code)+"]"))
		if found {
			b.WriteString("  docker " + command + "\n")
		}
	}
	return b.String()
}

// describeRetainedWAL describes the WAL retained for an absent node, or the consequence of having none.
func describeRetainedWAL(k status.Kept) string {
	switch {
	case k.Gone:
		return "no WAL is retained for it: if the WAL it needs is gone, it is cloned when it returns"
	case k.Most == 0:
		return formatSize(k.Bytes) + " of WAL retained for it"
	}
	return fmt.Sprintf("%s of WAL retained for it, at most %s", formatSize(k.Bytes), formatSize(k.Most))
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

// describeVersions lists the version on each node, or just the version if all agree.
func describeVersions(d status.Doc) string {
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

// describeFreeSpace lists the free disk space of the nodes that report it.
func describeFreeSpace(members []status.Member) string {
	free := map[string]string{}
	for _, m := range members {
		if m.DiskFree != 0 {
			free[m.Name] = formatSize(m.DiskFree)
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
	if d.Upgrade != "" || len(images) == 1 && images[data] != nil {
		return strconv.Itoa(data)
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
	return text + ": `pgquorum upgrade` does a dry run on a copy first"
}

func describeRedundancy(d status.Doc) string {
	switch {
	case d.Caveat != "":
		return "yes, but " + d.Caveat
	case d.Redundant:
		return "yes"
	case d.Redundancy == "unknown":
		return "unknown, see TROUBLE below"
	case d.Primary == "":
		return "no, there is no primary"
	}
	return whyNotRedundant(d)
}

func whyNotRedundant(d status.Doc) string {
	streaming, data, voters := 0, 0, 0
	for i, m := range d.Members {
		if slices.ContainsFunc(d.Members[:i], func(o status.Member) bool { return o.Name == m.Name }) {
			continue // a replaced volume and its successor are one node
		}
		if m = memberNamed(d, m.Name); m.Role != status.RoleLearner {
			voters++
		}
		if m.Role == status.RoleWitness && !m.Linked {
			return "no, the witness " + m.Name + " is unreachable"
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
	impaired := slices.ContainsFunc(d.Members, func(m status.Member) bool { return !m.Linked || m.Trouble != "" })
	if d.Durability.Pending != nil && !impaired { // its standbys reconnect for that
		return "no, the synchronous standbys are being changed"
	}
	if streaming == data && data > 0 && !impaired {
		return "no, all standbys stream, but not all are ready for a failover"
	}
	return fmt.Sprintf("no, %d of %d standbys stream", streaming, data)
}

func memberRows(list []status.Member) [][]string {
	rows := [][]string{{"NAME", "ROLE", "STATE", "TL", "LSN", "LAG", "SYNC", "LEASE", "EPOCH"}}
	for _, m := range list {
		rows = append(rows, row(m))
	}
	return rows
}

func row(m status.Member) []string {
	r := []string{m.Name, m.Role, stateWord(m), none, cmp.Or(m.LSN, none), none, "no", none, none}
	if m.Joining {
		r[1] = "joining"
	}
	if m.Timeline != 0 {
		r[3] = strconv.FormatUint(uint64(m.Timeline), 10)
	}
	if m.LagBytes != nil {
		r[5] = formatSize(*m.LagBytes)
	}
	if m.LagSeconds != nil && *m.LagSeconds > 1 { // a second passes between two polls
		r[5] = strings.TrimPrefix(fmt.Sprintf("%s, %d s", r[5], *m.LagSeconds), none+", ")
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

// stateWord is a member's state for people.
func stateWord(m status.Member) string {
	if m.State == status.StateFenced { // every restart and election passes through it
		return "detached"
	}
	return m.State
}
