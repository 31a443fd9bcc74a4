// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// checkArguments refuses settings that the command line of every node would override (PROTOCOL 21.10). Stored all the same,
// such a value would take effect by surprise, on the day when somebody removes the option.
func (s *Service) checkArguments(ctx context.Context, state *cluster.State, set map[string]string) error {
	names := overriddenByArguments(s.opt.Config.DescribeConfig(), set)
	for _, m := range state.Members {
		if len(names) == 0 || m.Witness || m.Name == s.opt.Name {
			continue
		}
		if other, err := s.NodeConfig(ctx, string(m.Name)); err == nil { // an absent node says nothing about the effect either
			there := overriddenByArguments(other, set)
			names = slices.DeleteFunc(names, func(name string) bool { return !slices.Contains(there, name) })
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("the command line of every node overrides %s. Edit `command` in your compose file, and deploy it, or run `docker compose up -d` on a single machine",
		strings.Join(names, ", "))
}

// overriddenByArguments returns the names of the settings for which a node's command line has another value.
func overriddenByArguments(c cluster.NodeConfig, set map[string]string) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(set)) {
		overrides := func(has cluster.NodeSetting) bool {
			return strings.EqualFold(has.Name, name) && has.Source == cluster.SourceCommandLine && has.Value != set[name]
		}
		if slices.ContainsFunc(c.Settings, overrides) {
			names = append(names, strings.ToLower(name))
		}
	}
	return names
}
