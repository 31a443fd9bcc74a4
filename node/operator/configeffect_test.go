// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestCommandNeedsItsEffect(t *testing.T) {
	var plain cluster.ConfigStatus
	own := cluster.ConfigStatus{Own: map[string]string{"jit": "on", "pg_hba.conf": "checksum 1234"}}
	for name, c := range map[string]struct {
		op       cluster.Op
		a, b     cluster.ConfigStatus
		usesFile bool
		failsOn  string
	}{
		"everywhere":               {cluster.OpConfigSet, plain, plain, false, ""},
		"one node's own value":     {cluster.OpConfigSet, plain, own, false, ""},
		"overridden on every node": {cluster.OpConfigSet, own, own, false, "on a, b:"},
		"held":                     {cluster.OpConfigSet, plain, cluster.ConfigStatus{Held: []string{"jit"}}, false, "on b:"},
		"one node's own rules":     {cluster.OpHBAAdd, plain, own, false, "on b:"},
		"a mounted include":        {cluster.OpHBAAdd, own, own, true, ""},
	} {
		e := configEffect{map[cluster.NodeName]*cluster.ConfigStatus{"a": &c.a, "b": &c.b}, func(cluster.NodeName, cluster.ConfigFile) bool { return c.usesFile }}
		var r cluster.ConfigRequest
		if c.op == cluster.OpConfigSet {
			r.Set = map[string]string{"JIT": "off"}
		}
		if got := e.answer(c.op, r, nil, nil); got.OK != (c.failsOn == "") || !strings.Contains(got.Msg, c.failsOn) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
