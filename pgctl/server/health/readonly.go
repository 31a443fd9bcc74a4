// SPDX-License-Identifier: Apache-2.0

package health

import (
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// ReadOnlyByUser finds a primary on which transactions are read-only by default in every database of the user's. One such
// database among others, or a role that is exempt, is evidently meant.
//
// Our own sessions override the setting, so it is looked up as Postgres does at a login: for the database, then for all roles,
// and then in the configuration. The query has a row unless the first two let somebody write. The database postgres counts only
// if it has tables or is the only one, because most applications leave it empty.
var ReadOnlyByUser = Check{
	Code: "writes_refused", Severity: cluster.SeverityCritical, OnPrimary: true,
	SQL: `WITH chosen AS (SELECT setdatabase, setrole, entry !~* '=(of|f|n|0)' AS read_only
			FROM pg_db_role_setting, unnest(setconfig) entry WHERE entry ~* '^` + guc.ReadOnly + `='),
		open AS (SELECT oid, datname FROM pg_database WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2),
		used AS (SELECT datname,
				(SELECT read_only FROM chosen WHERE setrole = 0 AND setdatabase = open.oid) AS by_database,
				(SELECT read_only FROM chosen WHERE setrole = 0 AND setdatabase = 0) AS by_roles
			FROM open WHERE datname <> 'postgres' OR (SELECT count(*) FROM open) = 1
				OR EXISTS (SELECT FROM pg_class WHERE oid >= 16384 AND relkind = 'r' AND relnamespace::regnamespace::text <> 'pgquorum'))
	SELECT bool_or(coalesce(by_database, by_roles) IS NULL), min(quote_ident(datname)) FILTER (WHERE by_database) FROM used
	HAVING bool_and(coalesce(by_database, by_roles, true)) AND NOT EXISTS (SELECT FROM chosen WHERE setrole <> 0 AND NOT read_only)`,
	Judge: func(s Server, row []string) cluster.Problem {
		const (
			because = "clients cannot write, because "
			isOn    = " has " + guc.ReadOnly + " = on"
			undo    = "Unless that is intended, run SET " + guc.ReadOnly + " = off, and then in the same session "
		)
		configurationDecides, database := row[0] == "t", row[1]
		switch {
		case configurationDecides && !guc.On(s.UserSetting(guc.ReadOnly)):
			return cluster.Problem{}
		case configurationDecides:
			return cluster.Problem{
				Summary: because + "the configuration" + isOn,
				Remedy:  "Unless that is intended, run `pgquorum config set " + guc.ReadOnly + "=off`",
			}
		case database != "": // its name may be private
			return cluster.Problem{
				Summary: because + "their database" + isOn, Detail: "its name is " + database,
				Remedy: undo + "ALTER DATABASE ... RESET " + guc.ReadOnly,
			}
		}
		return cluster.Problem{Summary: because + "every role" + isOn, Remedy: undo + "ALTER ROLE ALL RESET " + guc.ReadOnly}
	},
}
