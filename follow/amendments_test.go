// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestAmendments: the commands of a standby cluster outlast changes of the source, and do not hide them (PROTOCOL 23.10).
func TestAmendments(t *testing.T) {
	all := amendments{
		{Op: cluster.OpHBAAdd, Request: cluster.ConfigRequest{Rule: "host all intern all reject"}},
		{Op: cluster.OpHBAAdd, Request: cluster.ConfigRequest{Rule: "host all late all md5", Number: 9}},
		{Op: cluster.OpHBARemove, Request: cluster.ConfigRequest{Rule: "host all gone all md5"}},
		{Op: cluster.OpConfigSet, Request: cluster.ConfigRequest{Set: map[string]string{"work_mem": "9MB", "jit": "off"}}},
		{Op: cluster.OpConfigReset, Request: cluster.ConfigRequest{Reset: []string{"JIT"}}},
		{Op: cluster.OpConfigSet, Request: cluster.ConfigRequest{Set: map[string]string{"work_mem": "10MB"}}},
		{Op: cluster.OpConfigRollback},
	}
	memory, jit := cluster.FileAuto.Key("work_mem"), cluster.FileAuto.Key("jit")
	s := all.versions(cluster.ConfigValues{hbaKey: "host all app all md5\n", memory: "5MB", jit: "on"})
	now := s.Config()
	rules := strings.Join(cluster.ConfigRules(now.Values[hbaKey]), "; ")
	if now.Version != 8 || now.Values[memory] != "9MB" || now.Values[jit] != "on" || rules != "host all intern all reject; host all app all md5; host all late all md5" {
		t.Errorf("%+v", now)
	}
	if _, _, err := new(Config).Edits(s, cluster.OpConfigReset, cluster.ConfigRequest{Reset: []string{"jit"}}); err == nil {
		t.Error("a reset of the source's value succeeds")
	}
}

func TestNewerAmendmentsWin(t *testing.T) {
	const unconfirmed, newer = `[{"at":1},{"at":2}]`, `[{"at":3}]`
	opt := Options{StateDir: t.TempDir()}
	for _, offer := range []string{unconfirmed, newer, unconfirmed, "", "damaged"} {
		openConfig(opt).Adopt(offer)
	}
	if got := openConfig(opt).encoded; got != newer {
		t.Errorf("the node has %s", got)
	}
}
