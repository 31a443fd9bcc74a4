// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/follow"
)

type fakeProcess struct {
	changed, unfinished []string
	err                 error
}

func (f *fakeProcess) ReloadSecrets() (changed, notes []string, err error) {
	return f.changed, nil, f.err
}
func (f *fakeProcess) AcceptSecret(string) ([]string, error) { return f.changed, f.err }
func (f *fakeProcess) FinishRotation() []string              { return f.unfinished }
func (f *fakeProcess) SetLogLevel(string) error              { return f.err }

// unformed is a node that waits for its peers, perhaps because it has another secret.
type unformed struct{ Node }

func (unformed) Running() bool              { return false }
func (unformed) Follower() *follow.Follower { return nil }

func TestReloadSecrets(t *testing.T) {
	for _, c := range []struct {
		process fakeProcess
		outcome cluster.Outcome
		says    string
	}{
		{fakeProcess{}, cluster.OutcomeRefused, "not formed"},
		{fakeProcess{changed: []string{"X"}}, cluster.OutcomeDone, "A new X is in use on b.\nThese nodes no longer accept"},
		{fakeProcess{changed: []string{"X"}, unfinished: []string{"a lacks it"}}, cluster.OutcomeDone, "on b.\nOn b, a lacks it.\nPostgres has not"},
		{fakeProcess{err: errors.New("too short")}, cluster.OutcomeFailed, "On b, too short"},
	} {
		synctest.Test(t, func(t *testing.T) {
			res, err := New(Options{Name: "b", Node: unformed{}, Process: &c.process}).Execute(t.Context(), cluster.Request{Op: cluster.OpReload})
			if err != nil || res.Outcome != c.outcome || !strings.Contains(res.Msg, c.says) {
				t.Errorf("%+v: %+v, %v", c.process, res, err)
			}
		})
	}
}
