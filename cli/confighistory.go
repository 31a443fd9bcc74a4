// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster/command"
)

// The cluster replicates the configuration of Postgres in numbered versions, and keeps the first and the latest. The
// node returns each with its changes from the one before. This file prints them, and adds them up to compare any two
// versions. A change with a Name is that of a setting. One without is a line of pg_hba.conf or pg_ident.conf that was
// added (New) or removed (Old).

var errNoVersions = errors.New("the configuration is not replicated yet: that begins when all nodes run this version of pgquorum and a primary serves")

func (c *client) configHistory(ctx context.Context) (all []status.ConfigVersion, err error) {
	err = c.getConfig(ctx, status.PathConfigHistory, &all)
	return all, err
}

// ConfigHistory lists the versions of the cluster's configuration with their changes.
func ConfigHistory(ctx context.Context, c Call) int {
	a, code, done := c.parse("config history")
	if done {
		return code
	}
	all, err := c.client().configHistory(ctx)
	switch {
	case err != nil:
		return c.fail(err)
	case a.Bool(command.JSON):
		return printJSON(c, orEmpty(all), exitOK)
	case len(all) == 0:
		fmt.Fprintln(c.Stdout, sentence(errNoVersions.Error()))
		return exitOK
	}
	rows := [][]string{{"VERSION", "AT (UTC)", "BY", "HOW"}}
	for _, v := range all {
		rows = append(rows, []string{strconv.FormatUint(v.Version, 10), formatTime(v.At), v.By, displayValue(v.How)})
	}
	lines := strings.SplitAfter(renderTable(rows, math.MaxInt), "\n")
	fmt.Fprint(c.Stdout, lines[0])
	for i, v := range all {
		fmt.Fprint(c.Stdout, lines[i+1])
		if i > 0 && all[i-1].Version+1 != v.Version {
			fmt.Fprintf(c.Stdout, "  since version %d; those between are no longer kept:\n", all[i-1].Version)
		}
		fmt.Fprint(c.Stdout, renderConfigChanges(v.Changes))
	}
	return exitOK
}

func renderConfigChanges(changes []status.ConfigChange) string {
	value := func(v *string) string {
		if v == nil {
			return notSet
		}
		return displayValue(*v)
	}
	var b strings.Builder
	for _, x := range changes {
		switch {
		case x.Name != "":
			fmt.Fprintf(&b, "  %s: %s: %s -> %s\n", x.File, x.Name, value(x.Old), value(x.New))
		case x.New != nil:
			fmt.Fprintf(&b, "  %s: + %s\n", x.File, *x.New)
		default:
			fmt.Fprintf(&b, "  %s: - %s\n", x.File, value(x.Old))
		}
	}
	return b.String()
}

// versionDiff is the output of config diff for two versions.
type versionDiff struct {
	From    uint64                `json:"from"`
	To      uint64                `json:"to"`
	Changes []status.ConfigChange `json:"changes"`
}

// diffVersions combines the changes that lead from one version to another. If to is zero, it is the current one.
func diffVersions(all []status.ConfigVersion, from, to uint64) (versionDiff, error) {
	if len(all) == 0 {
		return versionDiff{}, errNoVersions
	}
	d := versionDiff{From: from, To: cmp.Or(to, all[len(all)-1].Version), Changes: []status.ConfigChange{}}
	for _, version := range []uint64{d.From, d.To} {
		if !slices.ContainsFunc(all, func(v status.ConfigVersion) bool { return v.Version == version }) {
			return d, fmt.Errorf("there is no version %d: pgquorum config history lists those that are kept", version)
		}
	}
	for _, v := range all {
		if v.Version > min(d.From, d.To) && v.Version <= max(d.From, d.To) {
			d.Changes = combineChanges(d.Changes, v.Changes)
		}
	}
	if d.From > d.To { // backwards: the same changes, undone
		slices.Reverse(d.Changes)
		for i, x := range d.Changes {
			d.Changes[i].Old, d.Changes[i].New = x.New, x.Old
		}
	}
	slices.SortStableFunc(d.Changes, func(a, b status.ConfigChange) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Name, b.Name))
	})
	return d, nil
}

// combineChanges adds the changes of the next version. A rule that was removed and added again stays in the result,
// because its position may have changed.
func combineChanges(earlier, next []status.ConfigChange) []status.ConfigChange {
	var added []status.ConfigChange
	for _, x := range next {
		// An earlier change of the same setting, or the addition of the rule that x removes.
		i := slices.IndexFunc(earlier, func(e status.ConfigChange) bool {
			return e.File == x.File && e.Name == x.Name && (x.Name != "" || (x.Old != nil && sameValue(e.New, x.Old)))
		})
		switch {
		case i < 0:
			added = append(added, x)
		case sameValue(earlier[i].Old, x.New): // the two cancel out
			earlier = slices.Delete(earlier, i, i+1)
		default:
			earlier[i].New = x.New
		}
	}
	return append(earlier, added...)
}

func sameValue(a, b *string) bool { return a == b || (a != nil && b != nil && *a == *b) }
