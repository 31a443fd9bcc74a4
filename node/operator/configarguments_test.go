// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// configWithArguments stops a change at the check, which is the last step before it is stored.
type configWithArguments struct {
	Config
	has cluster.NodeConfig
}

func (c configWithArguments) DescribeConfig() cluster.NodeConfig { return c.has }
func (configWithArguments) SyncConfig(context.Context) (*cluster.ConfigStatus, *cluster.ChangeConfig) {
	return nil, nil
}

func (configWithArguments) CheckConfig(context.Context, cluster.ConfigEdits) error {
	return errors.New("it would be stored")
}

// TestSettingInCommand: a value that no node would use is refused before it is stored.
func TestSettingInCommand(t *testing.T) {
	with := cluster.NodeConfig{Settings: []cluster.NodeSetting{{Name: "max_connections", Value: "80", Source: cluster.SourceCommandLine}}}
	tuned := cluster.NodeConfig{Settings: []cluster.NodeSetting{{Name: "max_connections", Value: "80", Source: cluster.SourceTuned}}}
	const refused, stored = "overrides max_connections. Edit `command`", "it would be stored"
	for name, c := range map[string]struct {
		own         cluster.NodeConfig
		peer        *cluster.NodeConfig
		value, want string
	}{
		"on every node":        {with, &with, "150", refused},
		"the other is away":    {with, nil, "150", refused},
		"the same value":       {with, &with, "80", stored},
		"only on this node":    {with, &tuned, "150", stored},
		"only on another node": {tuned, &with, "150", stored},
	} {
		n := newStandby()
		n.State().ConfigVersions = []cluster.ConfigVersion{{Version: 1}}
		n.service.opt.Config = configWithArguments{has: c.own}
		if c.peer != nil {
			text, _ := json.Marshal(c.peer)
			n.peer = func(cluster.Request) *cluster.Response { return new(cluster.OutcomeDone.Response(string(text))) }
		}
		got := n.service.changeConfig(t.Context(), cluster.OpConfigSet, cluster.ConfigRequest{Set: map[string]string{"MAX_connections": c.value, "jit": "off"}})
		if got.Outcome != cluster.OutcomeRefused || !strings.Contains(got.Msg, c.want) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
