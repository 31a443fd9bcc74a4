// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"fmt"
	"io"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

const shown = "2006-01-02 15:04:05Z07:00"

// Print lists what can be restored from a bucket.
func Print(ctx context.Context, w io.Writer, b bucket.Bucket) error {
	lines, err := Lines(ctx, b)
	if err != nil {
		return err
	}
	if len(lines) == 0 {
		_, err = fmt.Fprintf(w, "There are no backups in %s.\n", b)
		return err
	}
	for _, l := range lines {
		if err := l.print(ctx, w); err != nil {
			return err
		}
	}
	which := ""
	if len(lines) > 1 {
		which = "<id>@"
	}
	_, err = fmt.Fprintf(w, "\nTo restore, start the nodes with empty volumes and PGQUORUM_RESTORE=%slatest, or a time in place of latest.\n", which)
	return err
}

func (l *Line) print(ctx context.Context, w io.Writer) error {
	s, err := l.stock(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(w, "%s: cluster %s, Postgres %d, since %s\n", l.ID, l.Cluster, l.Postgres, l.Began.Format(shown))
	if len(s.bases) == 0 {
		fmt.Fprintln(w, "  no complete base backup yet: nothing can be restored")
		return nil
	}
	first, at := from(since(s.names, s.of, s.bases, s.of.end(s.names))), s.last
	if at.Before(first) { // nobody has written since
		at = first
	}
	if name := s.missing(); name != "" {
		fmt.Fprintf(w, "  the object %s is missing: nothing behind it can be restored\n", l.walKey(name))
	} else {
		fmt.Fprintf(w, "  any moment since %s; the latest is of %s\n", first.Format(shown), at.UTC().Format(shown))
	}
	for _, b := range s.bases {
		fmt.Fprintf(w, "  base backup of %s by %s: %s, %s stored\n", b.Began.Format(shown), b.Node, cluster.RoughSize(uint64(b.Bytes)), cluster.RoughSize(uint64(b.Stored)))
	}
	return nil
}

// end is how far the complete files of a history reach.
func (h lineage) end(names []string) (end cluster.LSN) {
	for _, n := range names {
		if _, i, ok := h.parse(n); ok && h.name(i) == n {
			end = max(end, h.start(i+1))
		}
	}
	return end
}
