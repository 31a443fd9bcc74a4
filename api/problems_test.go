// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

func TestProblems(t *testing.T) {
	v := onPrimary()
	v.State.Paused = true
	slot := cluster.Problem{Code: "slot", Severity: cluster.SeverityError, Summary: "a slot", Detail: "hunter2", Remedy: "drop it"}
	v.Local.Problems = cluster.Problems{slot, slot}
	v.Peers[0].Status.Problems = failure("a clone: FATAL: hunter3")
	var got []string
	for _, p := range Status(v).Problems {
		got = append(got, fmt.Sprintf("%s/%s/%s", p.Node, p.Code, p.Detail))
	}
	if want := []string{"/paused/", "pg1/slot/hunter2", "pg1/slot/hunter2", "pg2/task_failed/FATAL: hunter3"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	h := NewHTTP(Options{Node: &fakeNode{view: v}})
	for path, want := range map[string]string{
		"/status":  `"trouble": "a slot: drop it"`,
		"/verdict": `"remedy": "drop it"`,
		"/metrics": `pgquorum_problem{code="paused",scope="cluster",severity="warning"} 1` + "\n" + `pgquorum_problem{code="slot",scope="node",severity="error"} 1` + "\n#",
	} {
		if text := serveRequest(h, http.MethodGet, path).Body.String(); !strings.Contains(text, want) || strings.Contains(text, "hunter") {
			t.Errorf("%s has a detail, or lacks %s:\n%s", path, want, text)
		}
	}
	if v.Local.Problems[0] != slot {
		t.Error("the view was changed")
	}
}

// TestProblemsOverHalfALink: a node that cannot be dialled still sends its status. Its problems count while that is fresh.
func TestProblemsOverHalfALink(t *testing.T) {
	v := onPrimary()
	peer := &v.Peers[0]
	peer.Linked = false
	peer.Status.Problems = cluster.Problems{{Code: cluster.ProblemGatewayGone, Severity: cluster.SeverityCritical, Summary: "no gateway is left"}}
	if got := Status(v).Problems; len(got.With(cluster.ProblemGatewayGone)) != 1 {
		t.Errorf("a fresh status gives %v", got)
	}
	peer.StatusAge = 2 * cluster.StatusFresh
	if got := Status(v).Problems; len(got.With(cluster.ProblemGatewayGone)) != 0 {
		t.Errorf("an old status gives %v", got)
	}
}

// TestEveryTextIsRedacted: whoever adds a text to the status either redacts it, or lists it here as one that never
// holds an error.
func TestEveryTextIsRedacted(t *testing.T) {
	harmless := strings.Fields(`ArchivedLSN At Before By Cause Caveat Checked Cluster ClusterName Code Command DiskLeft Doing Down Encrypted EncryptedSince Ended For From Held Host Incarnation Lacking LSN Last Leader Leads Machine Mode Name Node
		OtherVersions PendingRestart Phase Planned Primary Redundancy Remedy Repaired ReplaceCommand Restorable Risks Role Rule Served Set Severity Since Source State Summary To Tried Turns Update Version WayOut What Witnesses`)
	var fill func(v reflect.Value, field string)
	fill = func(v reflect.Value, field string) {
		switch kind := v.Kind(); {
		case kind == reflect.String && !slices.Contains(harmless, field):
			v.SetString("ours: FATAL: secret in " + field)
		case kind == reflect.Pointer && field != "Pending":
			v.Set(reflect.New(v.Type().Elem()))
			fill(v.Elem(), field)
		case kind == reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
			fill(v.Index(0), field)
		case kind == reflect.Struct:
			for i := range v.NumField() {
				fill(v.Field(i), v.Type().Field(i).Name)
			}
		}
	}
	var d status.Doc
	fill(reflect.ValueOf(&d).Elem(), "")
	text, err := json.Marshal(redact(d))
	if leaks := regexp.MustCompile(`secret in \w+`).FindAll(text, -1); err != nil || leaks != nil || !bytes.Contains(text, []byte("ours")) {
		t.Errorf("%q, %v", leaks, err)
	}
}

// TestBaseBackupAge: the primary's schedule decides what is old, and a release that names none is daily.
func TestBaseBackupAge(t *testing.T) {
	for limit, old := range map[int64]bool{0: true, 180 * 3600: false} {
		primary := &cluster.Status{Archive: &cluster.Archive{Last: &cluster.BaseBackup{}, MaxAgeS: limit}}
		if got := backupProblems(primary, time.Unix(100*3600, 0)); (len(got.With(cluster.ProblemBackupOld)) > 0) != old {
			t.Errorf("with a limit of %d s: %v", limit, got)
		}
	}
}

func TestNoBaseBackupNeedsEvidence(t *testing.T) {
	for name, c := range map[string]struct {
		archive  cluster.Archive
		problems cluster.Problems
		want     int
	}{
		"not read yet": {problems: failure("of another job")},
		"read":         {archive: cluster.Archive{Checked: 1}, want: 1},
		"unreadable":   {problems: cluster.Problems{{Code: "backup_inaccessible", Severity: cluster.SeverityError}}, want: 1},
	} {
		if got := backupProblems(&cluster.Status{Archive: &c.archive, Problems: c.problems}, time.Now()).With(cluster.ProblemBackupNone); len(got) != c.want {
			t.Errorf("a bucket that is %s: %v", name, got)
		}
	}
}

func TestRepairStaysVisible(t *testing.T) {
	for days, want := range map[int]int{0: 1, 6: 1, 8: 0} {
		v := onPrimary()
		v.Peers[0].Status.Scrub.Repaired = v.Time.AddDate(0, 0, -days).UnixMilli()
		if d := Status(v); len(d.Problems.With("data_repaired")) != want || !d.Redundant {
			t.Errorf("after %d days: redundant: %t, %v", days, d.Redundant, d.Problems)
		}
	}
}
