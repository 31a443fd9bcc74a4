// SPDX-License-Identifier: Apache-2.0

package outage

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/cluster"
)

var now = time.Unix(1e9, 0)

func ago(seconds int) time.Time { return now.Add(-time.Duration(seconds) * time.Second) }

func failsFor(seconds int) streak { return streak{ago(seconds), now, errors.New("refused")} }

func worksFor(seconds int) streak { return streak{since: ago(seconds), last: now} }

// db2Says is the answer of the standby db2, with a problem of this level on a node or, for "", on the cluster.
func db2Says(level verdict.Level, code cluster.ProblemCode, on cluster.NodeName) []answer {
	problem := cluster.Problem{Code: code, Severity: cluster.Severity(level), Node: on}
	return []answer{{node: "db2", primary: "db1", verdict: verdict.Verdict{Level: level}, problems: cluster.Problems{problem}}}
}

// unchangedAfter is a later look at which the client has just tried again.
func unchangedAfter(e evidence, d time.Duration) evidence {
	e.now = e.now.Add(d)
	e.client.last = e.now
	return e
}

func TestJudge(t *testing.T) {
	healthy := []answer{{node: "db1", verdict: verdict.Verdict{Level: verdict.Healthy}}}
	refused, alarm := db2Says(verdict.Critical, "clients_refused", "db1"), []string{"clients_refused"}
	noPrimary := db2Says(verdict.Critical, cluster.ProblemNoPrimary, "")
	for name, c := range map[string]struct {
		evidence
		want string
	}{
		"a good day":            {evidence{client: worksFor(99), answers: healthy, lastAlive: now}, ""},
		"a short outage":        {evidence{client: failsFor(59), answers: healthy, lastAlive: now}, ""},
		"a reported outage":     {evidence{client: failsFor(60), answers: refused, alarms: alarm, lastAlive: ago(1)}, ""},
		"one node is unaware":   {evidence{client: failsFor(60), answers: append(healthy, refused...), alarms: alarm}, "db1 says"},
		"only a warning":        {evidence{client: failsFor(60), answers: db2Says(verdict.Warning, "gateway_gone", "db1"), alarms: alarm}, "db2 says"},
		"a silent webhook":      {evidence{client: failsFor(60), answers: refused}, "the webhook has no alarm"},
		"calls go on":           {evidence{client: failsFor(90), answers: refused, alarms: alarm, lastAlive: ago(30)}, "the alive calls go on"},
		"no node is left":       {evidence{client: failsFor(90), lastAlive: ago(90)}, ""},
		"the only node is back": {evidence{client: failsFor(90), answers: healthy, revived: ago(59)}, ""},
		"it has had its minute": {evidence{client: failsFor(200), answers: healthy, revived: ago(60)}, "db1 says"},
		"an outage just ended":  {evidence{client: worksFor(9), answers: refused}, ""},
		"a false alarm":         {evidence{client: worksFor(10), answers: refused}, "false alarm"},
		"an error beside work":  {evidence{client: worksFor(99), answers: db2Says(verdict.Error, cluster.ProblemNotRedundant, "")}, ""},
		"a standby hangs":       {evidence{client: worksFor(99), answers: db2Says(verdict.Critical, "postgres_unresponsive", "db3")}, ""},
		"the victim is cut off": {evidence{client: worksFor(99), answers: noPrimary, victim: "db2"}, ""},
		"a bystander is wrong":  {evidence{client: worksFor(99), answers: noPrimary, victim: "db3"}, "false alarm"},
	} {
		c.now = now
		err := judge([]evidence{c.evidence, unchangedAfter(c.evidence, briefStall)})
		if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

// The cluster may notice a change before the client does.
func TestJudgeInHindsight(t *testing.T) {
	recovered := evidence{now: now, client: failsFor(90), answers: db2Says(verdict.Warning, "disk_low", "db1")}
	stalled := evidence{now: now, client: worksFor(90), answers: db2Says(verdict.Critical, cluster.ProblemCommitsWait, "")}
	later := now.Add(briefStall)
	cutOff := evidence{now: now, client: worksFor(90), answers: db2Says(verdict.Critical, cluster.ProblemNoPrimary, ""), victim: "db2"}
	nextFault := unchangedAfter(cutOff, briefStall)
	nextFault.victim = "db1"
	for name, looks := range map[string][]evidence{
		"the next attempt is under way": {recovered, {now: later, client: recovered.client}},
		"the next attempt commits":      {recovered, {now: later, client: streak{since: later, last: later}}},
		"the next attempt hangs":        {stalled, {now: later, client: stalled.client, answers: stalled.answers}},
		"the stall is brief":            {stalled, unchangedAfter(stalled, briefStall-time.Second)},
		"it was cut off at first":       {cutOff, nextFault},
		"the claim is withdrawn":        {stalled, {now: later, client: streak{since: ago(90), last: later}}},
	} {
		err := judge(looks)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestIsConclusive(t *testing.T) {
	for name, c := range map[string]struct {
		evidence
		began time.Time
		want  bool
	}{
		"an alarm may still come":  {evidence{client: worksFor(99)}, ago(54), false},
		"a harmless fault":         {evidence{client: worksFor(99)}, ago(55), true},
		"the client has just won":  {evidence{client: worksFor(19)}, ago(70), false},
		"the outage began late":    {evidence{client: failsFor(60)}, ago(99), false},
		"the next call is not due": {evidence{client: failsFor(70), lastAlive: ago(50)}, ago(70), false},
		"a call was left out":      {evidence{client: failsFor(70), lastAlive: ago(65)}, ago(70), true},
	} {
		c.now = now
		if got := isConclusive(c.evidence, c.began); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
