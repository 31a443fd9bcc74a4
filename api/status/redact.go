// SPDX-License-Identifier: Apache-2.0

package status

import (
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// RemoveDetails removes what may quote data or the value of a setting. It changes what d points to.
func (d *Doc) RemoveDetails() {
	for i, p := range d.Problems {
		d.Problems[i] = p.Public()
	}
	d.deriveTrouble()
	for i := range d.Members {
		d.Members[i].removeDetails()
	}
	RemoveQuotes(&d.Lacking, &d.Refuses, &d.Forming, &d.Decision, &d.Upgrade, &d.Restore, &d.Progress, &d.Switchover)
	for i := range d.Followers {
		RemoveQuotes(&d.Followers[i].Task)
		(&Member{Config: d.Followers[i].Config}).removeDetails()
	}
	for i := range d.Changes {
		RemoveQuotes(&d.Changes[i].Why)
	}
	for i := range d.History {
		RemoveQuotes(&d.History[i].Detail)
		d.History[i].Reports = withoutQuotes(d.History[i].Reports)
	}
	if d.Waits != nil {
		RemoveQuotes(&d.Waits.Why)
	}
	if d.Restart != nil {
		RemoveQuotes(&d.Restart.Failure)
	}
	for _, b := range []*Backups{d.Backups, d.LastBackups} {
		if b != nil && b.Requests != nil {
			RemoveQuotes(&b.Requests.Failure, &b.Requests.Blocked)
		}
	}
}

func (m *Member) removeDetails() {
	// Said is the error of a failed first initialisation.
	m.Said, m.Advice, m.Differs = "", withoutQuotes(m.Advice), withoutQuotes(m.Differs)
	RemoveQuotes(&m.Task, &m.TaskNote, &m.NotCompared, &m.WhyNot)
	if m.Scrub != nil {
		m.Scrub.Damage = nil
		RemoveQuotes(&m.Scrub.Progress, &m.Scrub.Failure)
	}
	if c := m.Config; c != nil {
		for _, text := range []*string{&c.HeldWhy, &c.Refused, &c.Invalid} {
			if *text != "" {
				*text = "`pgquorum status` shows the details"
			}
		}
	}
}

// RemoveQuotes removes Postgres' messages from sentences that have no Detail, such as those of the stored history.
func RemoveQuotes(texts ...*string) {
	for _, text := range texts {
		if ours, quote := cluster.CutQuote(*text); quote != "" {
			*text = ours + " (its log says more)"
		}
	}
}

// withoutQuotes returns a copy: the document shares such lists with the node's state.
func withoutQuotes(texts []string) []string {
	texts = slices.Clone(texts)
	for i := range texts {
		RemoveQuotes(&texts[i])
	}
	return texts
}
