// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
)

// TestBackupWait: --wait succeeds only with the backup that it requested. Each status comes backupGrace after the
// previous one.
func TestBackupWait(t *testing.T) {
	with := func(r status.BackupRequests) status.Doc {
		return status.Doc{Epoch: 2, Backups: &status.Backups{Requests: &r, By: "pg2", Doing: "pg2: copying the data: 5 MB"}}
	}
	running, blocked := with(status.BackupRequests{Asked: 2, Answered: 1}), with(status.BackupRequests{Asked: 2, Blocked: "access denied"})
	for _, c := range []struct {
		name string
		docs []status.Doc
		want string
	}{
		{"an earlier one has ended", []status.Doc{running, running}, "progress: pg2: copying the data: 5 MB"},
		{"complete", []status.Doc{running, with(status.BackupRequests{Asked: 3, Answered: 2})}, "complete: "},
		{"failed", []status.Doc{running, with(status.BackupRequests{Asked: 2, Answered: 2, Failure: "disk full"})}, "error: disk full"},
		{"the bucket fails twice for a moment", []status.Doc{blocked, running, blocked}, "progress: waiting"},
		{"the bucket fails", []status.Doc{blocked, blocked}, "error: access denied"},
		{"no primary", []status.Doc{running, {Epoch: 2}, {Epoch: 2}}, "error: no primary"},
		{"a failover", []status.Doc{running, {Epoch: 3}}, "error: the primary has changed"},
		{"a restart", []status.Doc{running, with(status.BackupRequests{Asked: 1, Answered: 1})}, "error: the primary has restarted"},
		{"an older primary", []status.Doc{{Epoch: 2, Backups: &status.Backups{}}}, "error: the primary does not report"},
	} {
		var w backupWait
		got := ""
		for i, d := range c.docs {
			if got != "" && !strings.HasPrefix(got, "progress") {
				t.Fatalf("%s: it ends early: %s", c.name, got)
			}
			switch text, complete, err := w.observe(d, time.Unix(1e9, 0).Add(time.Duration(i)*backupGrace)); {
			case err != nil:
				got = "error: " + err.Error()
			case complete:
				got = "complete: " + text
			default:
				got = "progress: " + text
			}
		}
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: %s", c.name, got)
		}
	}
}
