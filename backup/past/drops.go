// SPDX-License-Identifier: Apache-2.0

package past

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/pgquorum/pgquorum/backup"
)

// To get a dropped or truncated table back, an operator needs a recovery target just before that happened.
// `pgquorum backups --drops` finds those in the archived WAL, and this file prints them. A bucket has a folder for each
// history of a cluster, so the output also says which folders were searched.

// ListDrops writes the drops of the last period to w, as a table or as JSON, and what was searched to notes. After an error, the
// table has those that were found.
func ListDrops(ctx context.Context, q backup.Search, period time.Duration, asJSON bool, w, notes io.Writer) error {
	since := time.Now().Add(-period)
	q.Steps.Begin("waiting for the newest WAL")
	if q.Cluster == "" || !q.Archived(ctx) {
		q.Steps.Begin("no primary confirms that all commits are archived, so the newest may be missing")
	}
	list, err := q.ListDrops(ctx, since)
	for _, folder := range list.Folders {
		fmt.Fprintln(notes, describeSearch(folder))
	}
	switch {
	case err != nil && (asJSON || len(list.Drops) == 0):
		return err
	case asJSON:
		out := json.NewEncoder(w)
		out.SetIndent("", "  ")
		return out.Encode(list)
	case len(list.Drops) == 0:
		_, err = fmt.Fprintln(w, describeNoDrops(list.Folders))
		return err
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "TARGET JUST BEFORE\tDATABASE\tDROPPED OR TRUNCATED")
	for _, d := range list.Drops {
		fmt.Fprintf(table, "%s\t%s\t%s\n", d.Target, databaseArgument(d.DatabaseName, d.Database), tableNames(d))
	}
	return errors.Join(err, table.Flush())
}

var skipReasons = map[backup.SkipReason]string{
	backup.SkippedOtherCluster: "it is not known to hold this cluster's past. Outside a node's container, the command searches all folders",
	backup.SkippedNoBaseBackup: "it has no complete base backup, so nothing in it can be restored",
	backup.SkippedAtError:      "its search has failed",
}

func describeSearch(f backup.SearchedFolder) string {
	if f.Skipped != "" {
		return fmt.Sprintf("not searched: the folder %s, because %s", f.ID, skipReasons[f.Skipped])
	}
	text := fmt.Sprintf("searched the folder %s from %s to its last WAL, of %s", f.ID, f.From.Format(time.RFC3339), f.Until.Format(time.RFC3339))
	if f.Shortened {
		text += "; it cannot restore an earlier time"
	}
	return text
}

func describeNoDrops(folders []backup.SearchedFolder) string {
	var searched []string
	for _, f := range folders {
		if f.Skipped == "" {
			searched = append(searched, f.ID+" since "+f.From.Format(time.RFC3339))
		}
	}
	if len(searched) == 0 {
		return "No WAL of that period was searched. --since looks further back."
	}
	return "The backups show no dropped or truncated table in " + strings.Join(searched, ", nor in ") + ". --since looks further back."
}

func tableNames(d backup.Drop) string {
	const most = 8
	var names []string
	for _, table := range d.Qualified[:min(most, len(d.Qualified))] {
		names = append(names, namePattern(table.Schema)+"."+namePattern(table.Name))
	}
	if len(d.Qualified) > most {
		names = append(names, fmt.Sprintf("and %d more", len(d.Qualified)-most))
	}
	if d.Unnamed > 0 {
		names = append(names, fmt.Sprintf("(unnamed relations: %d)", d.Unnamed))
	}
	return strings.Join(names, ", ")
}
