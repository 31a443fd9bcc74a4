// SPDX-License-Identifier: Apache-2.0

package home

import (
	"cmp"
	"slices"
)

// The databases that initdb makes and that allow connections. Users may drop, rename or close both.
const (
	Main     = "postgres"
	Template = "template1"
)

// SQL has the results that Read takes. Its lock_timeout is short because others wait for the session in which it runs.
//
// Of the users' databases, the oldest few are enough. A space in the name would hide our session in the titles of processes.
const SQL = `SET LOCAL lock_timeout = '50ms';
SELECT oid, datname, datallowconn AND datconnlimit <> -2 FROM pg_database
	WHERE datname IN ('` + Main + `', '` + Template + `') OR datallowconn AND datconnlimit <> -2 AND datname <> 'template0' AND strpos(datname, ' ') = 0
	ORDER BY datname <> '` + Main + `', datname <> '` + Template + `', oid LIMIT 5;
SELECT DISTINCT coalesce(objid, database), CASE WHEN locktype = 'object' THEN virtualtransaction END, pid FROM pg_lock_status()
	WHERE granted AND (locktype = 'object' AND classid = 1262 AND objid <> 0 AND mode IN ('ShareLock', 'AccessExclusiveLock')
		OR locktype = 'relation' AND database <> 0 AND relation < 16384 AND mode = 'AccessExclusiveLock');
SELECT pid, datid FROM pg_stat_get_activity(NULL) WHERE starts_with(application_name, 'pgquorum_');
SELECT pg_is_in_recovery()`

// State says whether our sessions can be in a database. Lower is better.
type State int

// The states of a database.
const (
	Free    State = iota
	Locked        // a catalog in it is locked, as by VACUUM FULL: logins may wait
	Claimed       // a statement needs it to itself: logins wait
	Closed        // it allows no connections, or is half dropped
)

// Database is one in which our sessions might be.
type Database struct {
	OID, Name string
	State     State
}

// Claim is the lock of a statement that needs a database to itself.
type Claim struct {
	Database    string // its OID
	Transaction string
	Pid         string // empty: a prepared transaction
}

// Survey is one look at a server.
type Survey struct {
	Databases []Database        // the best first
	Claims    []Claim           // on any database
	Sessions  map[string]string // from the process ids of our sessions to the OIDs of their databases
	Standby   bool
}

// Read takes the results of SQL.
func Read[Row ~[]string](results [][]Row) (s Survey, ok bool) {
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
		if r[2] != "t" && d.State != Claimed { // a DROP DATABASE closes it long before it has ended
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

// Best is where our sessions belong; false: no database lets them in at once.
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

// Lasting are the claims that an earlier survey has seen too. Only these are worth ending a session for: Postgres locks a database before it
// checks privileges, so any role can make a claim that lasts for an instant.
func (s Survey) Lasting(earlier []Claim) []Claim {
	return slices.DeleteFunc(slices.Clone(s.Claims), func(c Claim) bool { return !slices.Contains(earlier, c) })
}

// InTheWay reports whether the session with this process id is in a database that one of the claims is for.
func (s Survey) InTheWay(pid string, claims []Claim) bool {
	return slices.ContainsFunc(claims, func(c Claim) bool { return c.Database == s.Sessions[pid] })
}

// Choices are the databases that a login tries, in that order: the known ones, then those of initdb, which may be back.
func Choices(known []string) []string {
	out := slices.Clone(known)
	for _, name := range []string{Main, Template} {
		if !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

// Users are the users' databases among these, by name.
func Users(names []string) []string {
	return slices.DeleteFunc(slices.Sorted(slices.Values(names)), func(name string) bool { return name == Main || name == Template })
}
