// SPDX-License-Identifier: Apache-2.0

package health

import (
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/guc"
)

// ReadOnlyByUser finds a primary whose user has made transactions read-only by default. Our own sessions override that
// setting, so it is read from the configuration. A role or database that overrides it too can still write, and its owner has
// then evidently meant it.
var ReadOnlyByUser = Check{
	Code: "writes_refused", Severity: cluster.SeverityCritical, OnPrimary: true,
	Applies: func(s Server) bool { return guc.On(s.UserSetting(guc.ReadOnly)) },
	SQL: `SELECT 1 WHERE NOT EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) entry
		WHERE entry ~* '^` + guc.ReadOnly + `=(of|f|n|0)')`,
	Judge: func(Server, []string) cluster.Problem {
		return cluster.Problem{
			Summary: "clients cannot write, because the configuration has " + guc.ReadOnly + " = on",
			Remedy:  "Unless that is intended, run `pgquorum config set " + guc.ReadOnly + "=off`",
		}
	},
}
