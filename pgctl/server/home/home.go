// SPDX-License-Identifier: Apache-2.0

package home

import (
	"cmp"
	"slices"
)

// pgquorum keeps sessions open on its server, and each must be in some database. But users may drop, rename, close or
// lock any database, and our sessions must neither prevent that nor hang on it (PROTOCOL 12.6). So a node regularly
// takes a Survey of the databases and their locks, and moves to the best one.
//
// A "claim" is the lock of a statement, such as DROP DATABASE, that waits for all other sessions to leave a database.

// The databases created by initdb that allow connections. Users may drop or rename both, or disallow connections.
const (
	Main     = "postgres"
	Template = "template1"
)

// SQL produces the result sets that ParseSurvey takes. Its lock_timeout is short because the session is shared.
//
// The oldest few user databases are enough. A name with a space would make our session unrecognisable by its process
// title. A datconnlimit of -2 marks an interrupted DROP DATABASE. The locks are those on a database itself (class
// 1262), which are claims and are listed with their transaction, and exclusive ones on its catalogs (OIDs below 16384).
const SQL = `SELECT set_config('lock_timeout', '50ms', true);
SELECT oid, datname, datallowconn AND datconnlimit <> -2 FROM pg_database
	WHERE datname IN ('` + Main + `', '` + Template + `') OR datallowconn AND datconnlimit <> -2 AND datname <> 'template0' AND strpos(datname, ' ') = 0
	ORDER BY datname <> '` + Main + `', datname <> '` + Template + `', oid LIMIT 5;
SELECT DISTINCT coalesce(objid, database), CASE WHEN locktype = 'object' THEN virtualtransaction END, pid FROM pg_lock_status()
	WHERE granted AND (locktype = 'object' AND classid = 1262 AND objid <> 0 AND mode IN ('ShareLock', 'AccessExclusiveLock')
		OR locktype = 'relation' AND database <> 0 AND relation < 16384 AND mode = 'AccessExclusiveLock');
SELECT pid, datid FROM pg_stat_get_activity(NULL) WHERE starts_with(application_name, 'pgquorum_');
SELECT pg_is_in_recovery()`

// State is how usable a database is for our sessions. Lower is better.
type State int

// The states of a database.
const (
	Free    State = iota
	Locked        // a catalog is locked, as by VACUUM FULL: logins may block
	Claimed       // a statement needs exclusive access: logins block
	Closed        // it disallows connections, or is invalid after an interrupted DROP
)

// Database is a candidate for our sessions.
type Database struct {
	OID, Name string
	State     State
}

// Claim is the lock of a statement that needs exclusive access to a database.
type Claim struct {
	Database    string // its OID
	Transaction string
	Pid         string // empty: a prepared transaction
}

// Survey is a snapshot of a server's databases, their locks and our sessions.
type Survey struct {
	Databases []Database        // the best first
	Claims    []Claim           // on any database
	Sessions  map[string]string // backend PID of each session of ours to its database OID
	Standby   bool
}

// ParseSurvey parses the result sets of SQL.
func ParseSurvey[Row ~[]string](results [][]Row) (s Survey, ok bool) {
	if len(results) != 5 || len(results[4]) != 1 {
		return s, false
	}
	states := map[string]State{}
	for _, r := range results[2] {
		state := Locked
		if r[1] != "" {
			state = Claimed
			s.Claims = append(s.Claims, Claim{Database: r[0], Transaction: r[1], Pid: r[2]})
		}
		states[r[0]] = max(states[r[0]], state)
	}
	for _, r := range results[1] {
		d := Database{OID: r[0], Name: r[1], State: states[r[0]]}
		if r[2] != "t" && d.State != Claimed { // DROP DATABASE marks it invalid long before it finishes
			d.State = Closed
		}
		s.Databases = append(s.Databases, d)
	}
	slices.SortStableFunc(s.Databases, func(a, b Database) int { return cmp.Compare(a.State, b.State) })
	s.Sessions = map[string]string{}
	for _, r := range results[3] {
		s.Sessions[r[0]] = r[1]
	}
	s.Standby = results[4][0][0] == "t"
	return s, true
}

// Best returns the database that our sessions should use; false if a login would block or fail in all of them.
func (s Survey) Best() (Database, bool) {
	if len(s.Databases) == 0 || s.Databases[0].State != Free {
		return Database{}, false
	}
	return s.Databases[0], true
}

// Names are the databases that are not closed, the best first.
func (s Survey) Names() (names []string) {
	for _, d := range s.Databases {
		if d.State != Closed {
			names = append(names, d.Name)
		}
	}
	return names
}

// PersistentClaims returns the claims that an earlier survey saw too. Only these justify terminating a session:
// Postgres locks a database before it checks privileges, so any role can hold a claim for an instant.
func (s Survey) PersistentClaims(earlier []Claim) []Claim {
	return slices.DeleteFunc(slices.Clone(s.Claims), func(c Claim) bool { return !slices.Contains(earlier, c) })
}

// BlocksClaim reports whether the backend with this PID is connected to a claimed database.
func (s Survey) BlocksClaim(pid string, claims []Claim) bool {
	return slices.ContainsFunc(claims, func(c Claim) bool { return c.Database == s.Sessions[pid] })
}

// LoginOrder returns the databases to try at login: the known ones, then those of initdb, which may have been
// recreated.
func LoginOrder(known []string) []string {
	out := slices.Clone(known)
	for _, name := range []string{Main, Template} {
		if !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

// UserDatabases returns the names other than postgres and template1, sorted.
func UserDatabases(names []string) []string {
	return slices.DeleteFunc(slices.Sorted(slices.Values(names)), func(name string) bool { return name == Main || name == Template })
}
