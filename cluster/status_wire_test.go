// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"encoding/json"
	"reflect"
	"testing"
)

func TestStatusForOldestPeer(t *testing.T) {
	sent := Envelope{From: 2, Status: &Status{Role: RoleServing, Archive: &Archive{Asked: 3}, Problems: Problems{
		{Code: "disk_low", Severity: SeverityWarning, Summary: "a warning"},
		{Code: ProblemConnections, Severity: SeverityCritical, Summary: "all connections are taken", Detail: "by hunter2", Remedy: "end some"},
		{Code: ProblemBackupBehind, Severity: SeverityError, Summary: "WAL is not archived"},
	}}}
	var read struct {
		Status struct {
			Role, Trouble string
			Archive       struct {
				Trouble string
				Answers bool
				Asked   int
			}
		}
	}
	if err := json.Unmarshal(sent.Encode(), &read); err != nil {
		t.Fatal(err)
	}
	if s := read.Status; s.Role != "serving" || s.Trouble != "all connections are taken: end some" {
		t.Errorf("0.4.0 reads %+v", s)
	}
	if a := read.Status.Archive; a.Trouble != "WAL is not archived" || !a.Answers || a.Asked != 3 {
		t.Errorf("0.4.0 reads of the backups %+v", a)
	}
	for _, e := range []Envelope{sent, {Status: &Status{}}, {Ping: 1}} {
		if back, err := DecodeEnvelope(e.Encode()); err != nil || !reflect.DeepEqual(back, e) {
			t.Errorf("%s is decoded as %+v: %v", e.Encode(), back, err)
		}
	}
}

func TestStatusOfOldestPeer(t *testing.T) {
	const line = "could not compare this image with the data, and tries again: a timeout"
	e, err := DecodeEnvelope([]byte(`{"status":{"advice":["run VACUUM","` + line + `"]}}`))
	if err != nil || e.Status.NotCompared != line {
		t.Errorf("%+v: %v", e.Status, err)
	}
}
