// SPDX-License-Identifier: Apache-2.0

package confsync

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestRollbackShowsValues(t *testing.T) {
	key := cluster.FileAuto.Key
	s := &cluster.State{ConfigVersions: []cluster.ConfigVersion{
		{Version: 1, Values: cluster.ConfigValues{}},
		{Version: 2, Values: cluster.ConfigValues{key("work_mem"): "1GB", key("app.token"): "hunter2"}},
	}}
	for _, want := range []string{
		`It returns to version 1: for app.token, see pgquorum config history; work_mem is not set (was "1GB")`,
		`It returns to version 2: for app.token, see pgquorum config history; work_mem is "1GB" (was not set). ` +
			"This undoes the last rollback. To go further back, give a version from pgquorum config history",
	} {
		edits, how, err := Edits(s, cluster.OpConfigRollback, cluster.ConfigRequest{})
		if got := DescribeRollback(s, cluster.ConfigRequest{}, edits); err != nil || got != want {
			t.Errorf("%s, %v", got, err)
		}
		s.ConfigVersions = append(s.ConfigVersions, cluster.ConfigVersion{Version: s.Config().Version + 1, How: how, Values: s.Config().Values.With(edits)})
	}
}
