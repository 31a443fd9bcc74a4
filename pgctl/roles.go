// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"fmt"
	"strings"

	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// The cluster has two roles in the database: the local role, a superuser for each node's own sessions on the Unix
// socket, and the replication role, with which nodes stream, clone and rewind from each other. A superuser can alter
// both, and open sessions survive that, so the damage would show only at the next failover. The primary therefore
// compares them periodically with what they should be, and repairs the difference (PROTOCOL 3.1.f, 12.6).

// scramIterations is 1. Our passwords are 256 random bits, so more iterations would add no security and cost time at
// each connection. Server and libpq of all versions accept it.
const scramIterations = 1

const rewindFunctions = pgremote.RewindFunctions

// The attributes of the cluster's roles. The password is appended.
const (
	replAttributes  = " LOGIN REPLICATION NOSUPERUSER NOCREATEDB NOCREATEROLE NOBYPASSRLS CONNECTION LIMIT -1 VALID UNTIL 'infinity' PASSWORD "
	localAttributes = " LOGIN REPLICATION SUPERUSER CONNECTION LIMIT -1 VALID UNTIL 'infinity' PASSWORD "
)

// EnsureRoles creates or repairs the cluster's two roles: restoring another cluster's dump changes them, and so may a
// script that locks unknown roles. It reports whether anything changed. Call it on a primary only. It does not wait for
// standbys, which may be unable to log in precisely because the role is wrong.
func (p *Postgres) EnsureRoles(ctx context.Context) (changed bool, err error) {
	s, err := p.acquireSession(ctx, forMonitoring)
	if err != nil {
		return false, fmt.Errorf("ensure replication role: %w", err)
	}
	defer p.sessions.release(forMonitoring, s)
	if err := p.ensureConnectableDatabase(ctx, s); err != nil {
		return false, fmt.Errorf("keep a database open for our sessions: %w", err)
	}
	if changed, err = p.repairRoles(ctx, s); err != nil {
		return false, fmt.Errorf("ensure replication role: %w", err)
	}
	granted, err := p.repairGrants(ctx, s)
	if err != nil {
		return false, fmt.Errorf("grant the cluster's roles what they need: %w", err)
	}
	return changed || granted, nil
}

// ensureConnectableDatabase allows connections to postgres or template1 again if both are closed: other nodes can log
// in to no other database (PROTOCOL 12.6).
func (p *Postgres) ensureConnectableDatabase(ctx context.Context, s *session) error {
	// datconnlimit = -2 marks a database whose DROP was interrupted.
	out, err := s.queryPrepared(ctx, "SELECT datname, datallowconn FROM pg_database WHERE datname IN ('"+mainDB+"', '"+templateDB+"') AND datconnlimit <> -2 ORDER BY 2 DESC, 1")
	if err != nil || len(out[0]) == 0 || out[0][0][1] == "t" {
		return err
	}
	db := out[0][0][0]
	p.opt.Log.Warn("allowing connections to a database again: the cluster needs postgres or template1; to keep users out, REVOKE CONNECT from PUBLIC", "name", db)
	_, err = s.execInTx(ctx, []string{"ALTER DATABASE " + db + " ALLOW_CONNECTIONS true"})
	return err
}

// repairRoleSQL returns the statement that creates or repairs a role, if one is needed. found is the role's stored
// password, and whether its attributes are right.
func repairRoleSQL(name, attributes string, secret Secret, found []row) []string {
	switch {
	case len(found) == 0:
		return []string{"CREATE ROLE " + name + attributes + conf.QuoteLiteral(scramVerifier(secret))}
	case found[0][1] != "t" || !verifierMatches(found[0][0], secret):
		return []string{"ALTER ROLE " + name + attributes + conf.QuoteLiteral(scramVerifier(secret))}
	}
	return nil
}

// neutralised are settings that could break the sessions of a clone or rewind, with their values in our own sessions.
// Connection options cannot undo them: one needs a superuser, and the other is unknown before Postgres 17.
var neutralised = []guc.Setting{{Name: "session_preload_libraries"}, {Name: "transaction_timeout", Value: "0"}}

// roleSettingsSQL leaves the replication role with no settings but those that neutralise the user's defaults (PROTOCOL
// 12.2.e). found are its settings, as the clause that names their database and a list of name=value.
func roleSettingsSQL(role string, found []row, defaults map[string]string) (sql []string) {
	var want, set []string
	for _, s := range neutralised {
		if defaults[s.Name] != "" {
			// SET ... = '' would store a list of one empty name.
			want, set = append(want, s.Name+"="+s.Value), append(set, "ALTER ROLE "+role+" SET "+s.Name+" FROM CURRENT")
		}
	}
	for _, r := range found {
		if r[0] == "" && r[1] == strings.Join(want, ",") {
			set = nil
		} else {
			sql = append(sql, "ALTER ROLE "+role+r[0]+" RESET ALL")
		}
	}
	return append(sql, set...)
}

// repairRoles restores the attributes and passwords of both roles, and the settings of the replication role. It also
// revokes memberships, which would give that role more privileges, or others those of either role. The results of the
// query are 0: the replication role, 1: the local role, 2: the former's settings, 3: the memberships, and 4: the names
// of settings that are made for all roles.
func (p *Postgres) repairRoles(ctx context.Context, s *session) (bool, error) {
	name, lit, local := conf.QuoteIdent(p.opt.ReplUser), conf.QuoteLiteral(p.opt.ReplUser), conf.QuoteLiteral(conf.LocalRole)
	const logsIn = "SELECT coalesce(rolpassword, ''), rolcanlogin AND rolreplication AND rolconnlimit = -1 AND coalesce(rolvaliduntil, 'infinity') = 'infinity'"
	out, err := s.queryPrepared(ctx, logsIn+` AND NOT (rolsuper OR rolcreaterole OR rolcreatedb OR rolbypassrls) FROM pg_authid WHERE rolname = `+lit,
		logsIn+` FROM pg_authid WHERE rolname = `+local,
		`SELECT coalesce(' IN DATABASE ' || quote_ident(d.datname), ''), array_to_string(setconfig, ',')
		FROM pg_db_role_setting JOIN pg_authid a ON a.oid = setrole
		LEFT JOIN pg_database d ON d.oid = setdatabase WHERE a.rolname = `+lit,
		`SELECT r.rolname, m.rolname, g.rolname FROM pg_auth_members x JOIN pg_authid r ON r.oid = x.roleid JOIN pg_authid m ON m.oid = x.member
		LEFT JOIN pg_authid g ON g.oid = x.grantor WHERE m.rolname = `+lit+` OR r.rolname IN (`+lit+`, `+local+`)`,
		`SELECT DISTINCT split_part(setting, '=', 1) FROM pg_db_role_setting, unnest(setconfig) setting WHERE setrole = 0`)
	if err != nil {
		return false, err
	}
	c := p.creds() // once, so that a rotation changes both roles in one transaction
	sql := repairRoleSQL(name, replAttributes, c.Replication, out[0])
	sql = append(sql, repairRoleSQL(conf.LocalRole, localAttributes, c.Local, out[1])...) // our session outlives a change of its role
	defaults := p.config.UserSettings()
	for _, r := range out[4] {
		defaults[r[0]] = "set for a database"
	}
	sql = append(sql, roleSettingsSQL(name, out[2], defaults)...)
	for _, m := range out[3] {
		revoke := "REVOKE " + conf.QuoteIdent(m[0]) + " FROM " + conf.QuoteIdent(m[1])
		if pgmajors.GrantsByGrantor.In(p.major()) {
			revoke += " GRANTED BY " + conf.QuoteIdent(m[2]) + " CASCADE"
		}
		sql = append(sql, revoke)
	}
	return s.execInTx(ctx, sql)
}

// repairGrants grants only what is missing: a restore may be changing the same objects, and one of two concurrent
// statements would fail.
//
// The replication role gets what pg_rewind needs, in database postgres. It gets that in template1 only if postgres is
// gone, because every new database would inherit it.
//
// Both roles get CONNECT on template0, which allows no connections and is in no dump. Postgres refuses to drop a role
// that has a privilege, so the DROP ROLE in a pg_dumpall --clean script fails.
func (p *Postgres) repairGrants(ctx context.Context, s *session) (bool, error) {
	role := conf.QuoteLiteral(p.opt.ReplUser)
	here := "current_database() = '" + mainDB + "'"
	if p.databases.mainGone() {
		here = "current_database() IN ('" + mainDB + "', '" + templateDB + "')"
	}
	out, err := s.queryPrepared(ctx, `SELECT 'CONNECT ON DATABASE template0', rolname FROM pg_database d, pg_authid a WHERE datname = 'template0' AND datconnlimit <> -2
			AND rolname IN (`+role+`, '`+conf.LocalRole+`') AND NOT EXISTS (SELECT FROM aclexplode(datacl) WHERE grantee = a.oid)
		UNION ALL SELECT what, `+role+` FROM (
			SELECT 'CONNECT ON DATABASE ' || current_database() WHERE NOT has_database_privilege(`+role+`, current_database(), 'CONNECT')
			UNION ALL SELECT 'USAGE ON SCHEMA pg_catalog' WHERE NOT has_schema_privilege(`+role+`, 'pg_catalog', 'USAGE')
			UNION ALL SELECT 'EXECUTE ON FUNCTION ' || f FROM `+rewindFunctions+` WHERE NOT has_function_privilege(`+role+`, f, 'EXECUTE')
		) missing (what) WHERE `+here)
	if err != nil {
		return false, err
	}
	var sql []string
	for _, r := range out[0] {
		sql = append(sql, "GRANT "+r[0]+" TO "+conf.QuoteIdent(r[1]))
	}
	return s.execInTx(ctx, sql)
}
