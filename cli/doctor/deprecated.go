// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package doctor

import (
	"slices"

	"github.com/pgquorum/pgquorum/api/status"
)

// Deprecated: Use [NodeFacts].
type Answer = NodeFacts

// Deprecated: Use [Inspect].
func Look(p DataLocation) status.Facts { return Inspect(p) }

// Deprecated: Use [status.Doc.AllProblems].
func Needs(m status.Member) []string { return MemberProblems(m) }

// Deprecated: Use [DataLocation].
type Place = DataLocation

// Deprecated: Use [status.Doc.AllProblems].
func MemberProblems(m status.Member) (all []string) {
	if m.Trouble != "" {
		all = append(all, "TROUBLE: "+m.Trouble)
	}
	return slices.Concat(all, problemTexts(status.Member{Name: m.Name, DiskLeft: m.DiskLeft}), m.NotCopied)
}

// Deprecated: Use [status.Doc.AllProblems].
func ConfigProblems(m status.Member) []string {
	return problemTexts(status.Member{Name: m.Name, Config: m.Config})
}

func problemTexts(m status.Member) (all []string) {
	for _, p := range (status.Doc{Primary: "any", Members: []status.Member{m}}).AllProblems() {
		all = append(all, p.String())
	}
	return all
}
