// SPDX-License-Identifier: Apache-2.0

package indexcheck

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/versions"
)

// This file words the outcome of a check of the indexes' sort order for operators. A "suspect" is an index that amcheck
// has found out of order under this image's collations, or one of a kind that it cannot verify. Only a suspect B-tree
// fails the check. Epoch is zero on a standby, which can rebuild nothing.

func (i index) String() string {
	return fmt.Sprintf("%s in database %s (%s)", i.name, i.db, bytesize.Format(i.size))
}

const lastFailure = ". Last time, one of them could not be rebuilt: "

// maxListed is how many indexes a message names.
const maxListed = 5

// describeSuspects names the largest indexes that are not in order.
func (c *check) describeSuspects() string {
	slices.SortStableFunc(c.suspect, func(a, b index) int { return cmp.Compare(b.size, a.size) })
	var names []string
	for _, i := range c.suspect[:min(maxListed, len(c.suspect))] {
		names = append(names, i.String())
	}
	text := strings.Join(names, ", ")
	if more := len(c.suspect) - maxListed; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// advice explains why the primary could not create amcheck.
func (c *check) advice() []string {
	if c.amcheckFailedIn == "" {
		return nil
	}
	return []string{"the indexes on collatable columns cannot be checked, because CREATE EXTENSION " + versions.AmcheckExtension + " fails in database " + c.amcheckFailedIn +
		": install the package postgresql-contrib in the image. If the database has the extension already, move it into a schema of a superuser"}
}

// result summarises the pass, with the remedy.
//
// c.failed means that a verification did not complete, and c.unverifiable that a database lacks amcheck or did not
// answer. found.Sorted has the mismatches of collation versions, as messages.
func (c *check) result(found *versions.Findings) Result {
	switch {
	case len(c.suspect) > 0:
	case c.failed:
		return Result{Texts: cluster.IndexCheckPending}
	case c.unverifiable:
		return Result{Texts: cluster.IndexCheckUnavailable, Differs: found.Sorted, Advice: c.advice()}
	default:
		return Result{Texts: cluster.IndexCheckPassed}
	}
	list, failed := c.describeSuspects(), ""
	if c.rebuildErr != "" {
		failed = lastFailure + c.rebuildErr
	}
	if !slices.ContainsFunc(c.suspect, func(i index) bool { return i.btree }) {
		return Result{Texts: cluster.IndexCheckPassed, Rebuild: list, Advice: []string{"collation version mismatch between this image and the data. " +
			"The sort order of these indexes cannot be verified: " + list + ". Run pgquorum reindex, which rebuilds them" + failed}}
	}
	if c.Epoch == 0 {
		return Result{Texts: cluster.IndexCheckFailed, Differs: []string{"the indexes are out of order under this image's collations, so readers here may miss rows. " +
			"When a node with this image is the primary, run pgquorum reindex. It rebuilds " + list}}
	}
	text := "the indexes are out of order under this image's collations, so queries may miss rows, and unique keys accept duplicates. " +
		"Run pgquorum reindex. It rebuilds " + list + failed
	return Result{Texts: cluster.IndexCheckFailed, Differs: []string{text}, Rebuild: list}
}
