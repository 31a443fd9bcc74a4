// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestLostBackupsAreReported: an emptied bucket is filled again before any error is due.
func TestLostBackupsAreReported(t *testing.T) {
	var l cluster.Problems
	l.Add(cluster.ProblemPaused, cluster.SeverityWarning, "paused", "")
	l.Add(cluster.ProblemBackupWindow, cluster.SeverityWarning, "backups: objects are missing", "")
	var m moment
	m.doc.Problems = l
	l, _ = m.otherProblems()
	if all := m.problemConditions(l, nil, ledger{}, nil); len(all) != 1 || all[0].code != cluster.ProblemBackupWindow {
		t.Errorf("the conditions are %+v", all)
	}
}
