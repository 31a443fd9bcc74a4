// SPDX-License-Identifier: Apache-2.0

package config

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// TestFormat1: what release 950565f accepted is a warning on its clusters, and an error on all others.
func TestFormat1(t *testing.T) {
	const strong = "PGQUORUM_SECRET=0123456789abcdefghijklmnopqrstuv"
	for _, c := range []struct {
		env, args string
		warning   string // empty: that release refused it too
		check     func(Config) bool
	}{
		{env: "PGQUORUM_SECRET=sixteen-letters!", warning: "PGQUORUM_SECRET is too short"},
		{env: "PGQUORUM_SECRET=" + strings.Repeat("a", 40), warning: "PGQUORUM_SECRET is too easy"},
		{env: "PGQUORUM_SECRET=fifteen-letters"},
		{env: "PGQUORUM_SECRET_ALSO=sixteen-letters!", warning: "PGQUORUM_SECRET_ALSO is too short"},
		{env: "PGQUORUM_GATEWAY_KEY=sixteen-letters!"},
		{env: `PGQUORUM_REPLICATION_PASSWORD="Quoted"`, warning: "from samenet", check: func(c Config) bool {
			return c.ReplicationPassword.Reveal() == `"Quoted"` && slices.Equal(c.HBAReplication, List{"samenet"})
		}},
		{env: "PGQUORUM_REPLICATION_PASSWORD=x PGQUORUM_ADVERTISE=pg1", warning: "from all"},
		{env: "PGQUORUM_REPLICATION_PASSWORD=x PGQUORUM_HBA_REPLICATION=192.0.2.0/24", warning: "from 192.0.2.0/24"},
		{env: "PGQUORUM_REPLICATION_PASSWORD_FILE=/nowhere"},
		{args: "postgres -N 50 --sync-replication-slots=on -c work_mem=5MB", warning: "--sync-replication-slots=on is left out", check: func(c Config) bool {
			return strings.Join(c.Args, " ") == "-N 50 -c work_mem=5MB"
		}},
		{args: "postgres -c recovery_end_command=true -c fsync=off"},
	} {
		env := append([]string{"PGDATA=/data", "POSTGRES_PASSWORD=x", "PGQUORUM_PEERS=pg1,pg2,pg3", strong}, strings.Fields(c.env)...)
		if _, _, err := Parse(env, strings.Fields(c.args), "pg1", os.ReadFile); err == nil {
			t.Errorf("%s%s: a new cluster takes it", c.env, c.args)
		}
		cfg, warnings, err := ParseFormat1(env, strings.Fields(c.args), "pg1", os.ReadFile)
		if (err == nil) != (c.warning != "") || !strings.Contains(fmt.Sprint(warnings), c.warning) || c.check != nil && !c.check(cfg) {
			t.Errorf("%s%s: warnings %q, error %v, configuration %+v", c.env, c.args, warnings, err, cfg)
		}
	}
}
