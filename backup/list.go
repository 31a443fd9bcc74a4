// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"fmt"
	"io"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

const listTimeLayout = "2006-01-02 15:04:05Z07:00"

// PrintCatalog writes a list of what can be restored from a bucket.
func PrintCatalog(ctx context.Context, w io.Writer, b bucket.Bucket) error {
	lines, err := Repositories(ctx, b)
	if err != nil {
		return err
	}
	if len(lines) == 0 {
		_, err = fmt.Fprintf(w, "There are no backups in %s.\n", b)
		return err
	}
	for _, repo := range lines {
		if err := repo.print(ctx, w); err != nil {
			return err
		}
	}
	which := ""
	if len(lines) > 1 {
		which = "<id>@"
	}
	_, err = fmt.Fprintf(w, "\nTo restore, start the nodes with empty volumes and PGQUORUM_RESTORE=%slatest, "+
		"or a time in place of latest.\n", which)
	return err
}

func (repo *Repository) print(ctx context.Context, w io.Writer) error {
	s, err := repo.loadInventory(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(w, "%s: cluster %s, Postgres %d, since %s\n", repo.ID, repo.Cluster, repo.Postgres,
		repo.Began.Format(listTimeLayout))
	if len(s.bases) == 0 {
		fmt.Fprintln(w, "  no complete base backup yet: nothing can be restored")
		return nil
	}
	first, at := nextSecond(recoverableSince(s.names, s.lineage, s.bases, s.lineage.endOf(s.names))), s.last
	if at.Before(first) { // no writes since
		at = first
	}
	if name := s.firstMissing(); name != "" {
		fmt.Fprintf(w, "  the object %s is missing: nothing after it can be restored\n", repo.walKey(name))
	} else {
		fmt.Fprintf(w, "  restorable from %s to %s\n", first.Format(listTimeLayout),
			at.UTC().Format(listTimeLayout))
	}
	for _, b := range s.bases {
		fmt.Fprintf(w, "  base backup of %s by %s: %s, %s stored\n", b.Began.Format(listTimeLayout), b.Node,
			cluster.ApproxSize(uint64(b.Bytes)), cluster.ApproxSize(uint64(b.Stored)))
	}
	return nil
}
