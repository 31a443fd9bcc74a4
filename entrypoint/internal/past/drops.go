// SPDX-License-Identifier: Apache-2.0

package past

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/pgquorum/pgquorum/backup"
)

// ListDrops writes the drops of the last period, as a table or as JSON. After an error, the table has those that were found.
func ListDrops(ctx context.Context, q backup.Search, period time.Duration, asJSON bool, w io.Writer) error {
	since := time.Now().Add(-period)
	q.Steps.Begin("waiting for the newest WAL")
	if q.Cluster == "" || !q.Archived(ctx) {
		q.Steps.Begin("no primary confirms that all commits are archived, so the newest may be missing")
	}
	drops, err := q.Drops(ctx, since)
	switch {
	case err != nil && (asJSON || len(drops) == 0):
		return err
	case asJSON:
		out := json.NewEncoder(w)
		out.SetIndent("", "  ")
		return out.Encode(map[string][]backup.Drop{"drops": append([]backup.Drop{}, drops...)})
	case len(drops) == 0:
		searched := "The backups"
		if q.Cluster != "" {
			searched = "This cluster's own backups"
		}
		_, err = fmt.Fprintf(w, "%s show no dropped or truncated table since %s. --since looks further back.\n", searched, since.UTC().Format(time.RFC3339))
		return err
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "TARGET JUST BEFORE\tDATABASE\tDROPPED OR TRUNCATED")
	for _, d := range drops {
		fmt.Fprintf(table, "%s\t%s\t%s\n", d.Target, cmp.Or(printableName(d.DatabaseName), fmt.Sprint("OID ", d.Database)), tableNames(d))
	}
	return errors.Join(err, table.Flush())
}

func tableNames(d backup.Drop) string {
	const most = 8
	var names []string
	for _, table := range d.Qualified[:min(most, len(d.Qualified))] {
		names = append(names, cmp.Or(printableName(table.Schema), "*")+"."+printableName(table.Name)) // pg_dump takes * for any schema
	}
	if len(d.Qualified) > most {
		names = append(names, fmt.Sprintf("and %d more", len(d.Qualified)-most))
	}
	if d.Unnamed > 0 {
		names = append(names, fmt.Sprintf("(unnamed relations: %d)", d.Unnamed))
	}
	return strings.Join(names, ", ")
}

func printableName(name string) string {
	if quoted := strconv.Quote(name); quoted != `"`+name+`"` || strings.ContainsAny(name, ", .*") || name != strings.ToLower(name) {
		return quoted
	}
	return name
}
