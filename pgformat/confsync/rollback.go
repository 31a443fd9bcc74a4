// SPDX-License-Identifier: Apache-2.0

package confsync

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// rollbackTo and a number describe a rollback in the history.
const rollbackTo = "rollback to version "

// DescribeRollback says what the edits of a rollback do to the configuration of s. It shows no value that may be a
// secret, because Postgres logs the reply to an SQL function that fails.
func DescribeRollback(s *cluster.State, r cluster.ConfigRequest, edits cluster.ConfigEdits) string {
	was := s.Config()
	now := was.Values.With(edits)
	var parts []string
	for _, name := range edits.Names() {
		from, fromPublic := describeValue(was.Values, name)
		to, toPublic := describeValue(now, name)
		if file := cluster.ConfigFile(name); !fromPublic || !toPublic || file == cluster.FileHBA || file == cluster.FileIdent {
			parts = append(parts, "for "+name+", see pgquorum config history")
		} else {
			parts = append(parts, fmt.Sprintf("%s is %s (was %s)", name, to, from))
		}
	}
	text := fmt.Sprintf("It returns to version %d: %s", cmp.Or(r.Version, was.Version-1), strings.Join(parts, "; "))
	if r.Version == 0 && strings.HasPrefix(was.How, rollbackTo) {
		text += ". This undoes the last rollback. To go further back, give a version from pgquorum config history"
	}
	return text
}

func describeValue(values cluster.ConfigValues, name string) (text string, public bool) {
	if value := values.Setting(name); value != nil {
		return fmt.Sprintf("%q", *value), guc.IsPublic(name, *value)
	}
	return "not set", true
}
