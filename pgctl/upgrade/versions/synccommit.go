// SPDX-License-Identifier: Apache-2.0

package versions

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// A failover keeps only the commits that have waited for a standby. The cluster sets the default of synchronous_commit
// accordingly, but a role, a database, a function or a subscription can lower it. Those are found in the catalogs, and
// reported. The primary raises some of them (PROTOCOL 3.7.c, 3.7.d), and these then no longer show here.

// SyncCommitOverrides lists where synchronous_commit is lowered, so that commits do not wait for a standby's flush
// (PROTOCOL 3.7.b). That may be intended.
type SyncCommitOverrides []SyncCommitOverride

// SyncCommitOverride is an override by a role, a database, a role in a database, a function or a subscription.
type SyncCommitOverride struct {
	Who   string // a description for operators
	Value string // of synchronous_commit
	Cure  string // a statement that removes the override
}

// roleSettingsSQL lists the settings of roles and databases.
const roleSettingsSQL = `SELECT coalesce(rolname, ''), coalesce(datname, ''), lower(substr(c, 20))
	FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) c
	WHERE c ~ '^synchronous_commit=' AND lower(substr(c, 20)) NOT IN ` + flushValues + ` ORDER BY 1, 2`

// flushValues are the values with which a commit waits for a standby's flush.
const flushValues = `('on', 'remote_apply', 'true', 'yes', '1')`

// subscribedSQL lists the subscriptions of a database that lower it. That is their default, and a publisher sends
// nothing twice.
const subscribedSQL = `SELECT 'subscription', subname, subsynccommit, '' FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
	WHERE datname = current_database() AND lower(subsynccommit) NOT IN ` + flushValues

// functionSettingsSQL lists the user functions whose body lowers it for their caller. A function's SET clause does not
// count: it is undone before the commit.
const functionSettingsSQL = `SELECT 'lowers', left(p.oid::regprocedure::text, 200), '', '' FROM pg_proc p JOIN pg_language l ON l.oid = prolang
	WHERE p.oid >= 16384 AND NOT pg_is_other_temp_schema(pronamespace) AND lanname NOT IN ('internal', 'c') AND prosrc ~*
		'(set\s+((local|session)\s+)?synchronous_commit\s*(=|to)|set_config\s*\(\s*''synchronous_commit''\s*,)\s*''?(off|local|remote_write|false|no|0)'
	AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = p.oid AND deptype = 'e')`

// addRoleSettings adds the rows of roleSettingsSQL.
func (l *SyncCommitOverrides) addRoleSettings(rows [][]string) {
	for _, r := range rows {
		role, db := r[0], r[1]
		x := SyncCommitOverride{Value: r[2], Who: "everybody"}
		switch {
		case role != "" && db != "":
			x.Who, x.Cure = "role "+role+" in database "+db, "ALTER ROLE "+conf.QuoteIdent(role)+" IN DATABASE "+conf.QuoteIdent(db)
		case role != "":
			x.Who, x.Cure = "role "+role, "ALTER ROLE "+conf.QuoteIdent(role)
		case db != "":
			x.Who, x.Cure = "database "+db, "ALTER DATABASE "+conf.QuoteIdent(db)
		default:
			x.Cure = "ALTER ROLE ALL"
		}
		x.Cure += " RESET synchronous_commit"
		*l = append(*l, x)
	}
}

func subscription(db, name, value string) SyncCommitOverride {
	return SyncCommitOverride{
		Who: "subscription " + name + " in database " + db, Value: value,
		Cure: "ALTER SUBSCRIPTION " + conf.QuoteIdent(name) + " SET (synchronous_commit = on)",
	}
}

// maxListed is how many overrides a message names.
const maxListed = 5

// Advice returns a message for operators, or nil if there are no overrides.
func (l SyncCommitOverrides) Advice() []string {
	if len(l) == 0 {
		return nil
	}
	var who []string
	for _, x := range l[:min(maxListed, len(l))] {
		if x.Value != "" {
			x.Who += " (" + x.Value + ")"
		}
		who = append(who, x.Who)
	}
	if more := len(l) - maxListed; more > 0 {
		who = append(who, fmt.Sprintf("%d more", more))
	}
	text := "synchronous_commit is lowered for " + strings.Join(who, ", ") + ": a failover may lose their last commits, although these were acknowledged"
	if i := slices.IndexFunc(l, func(x SyncCommitOverride) bool { return x.Cure != "" }); i >= 0 {
		text += ". If that is not on purpose: " + l[i].Cure
	}
	return []string{strings.ToValidUTF8(text, "?")}
}
