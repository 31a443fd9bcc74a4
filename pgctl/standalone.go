// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/data/hacleanup"
	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
	"github.com/pgquorum/pgquorum/pgctl/server/pgconfig"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/pages"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A cluster can adopt the data of a single server, and a user can leave the cluster with data that the plain postgres
// image runs again. This file has the work on the stopped data for both ways. On the way in, that is crash recovery,
// checks of the configuration, and data checksums. On the way out, Release removes all that is pgquorum's: its
// extension, its two roles, the members' slots and its files. The data may be the only copy, so a step that is not safe
// is skipped and reported.

// Standalone works on data that comes from a single server, or goes back to one.
type Standalone struct{ p *Postgres }

// StandaloneOf returns the Standalone of a server.
func StandaloneOf(p *Postgres) Standalone { return Standalone{p} }

// RecoverKilled runs crash recovery in the data directory of a dead server, with that server's settings.
func (s Standalone) RecoverKilled(ctx context.Context, dir string) error {
	if err := durable.Remove(filepath.Join(dir, "postmaster.pid")); err != nil { // its PID means nothing in this container
		return err
	}
	args := slices.Concat([]string{"--single"}, s.p.opt.ServerArgs, []string{"-c", "data_directory=" + dir, "-c", "logging_collector=off",
		"-c", "wal_keep_size=" + pgconfig.KeepAllWAL, "template0"}) // the backups of a node in place may lack some WAL
	env := slices.DeleteFunc(slices.Clone(s.p.envWithUserName()), func(kv string) bool { return strings.HasPrefix(kv, "PGDATA=") })
	_, err := s.p.runTool(ctx, toolSpec{name: "postgres", args: args, env: append(env, "PGDATA="+dir)})
	return err
}

// CheckAccess returns an error, with the way out, if a cluster on the data in dir might admit other clients than its
// single server did. It changes nothing.
func (s Standalone) CheckAccess(dir string) error { return s.p.config.AdoptionOf(dir).Check() }

// ConfiguredPort returns the port that the configuration of the data in dir sets, or zero.
func (s Standalone) ConfiguredPort(dir string) int {
	port, _ := strconv.Atoi(s.p.config.SettingsIn(dir)["port"]) // zero if there is none
	return port
}

// RecordSettings stores in dir what the cluster needs of the single server's settings, before the data moves.
func (s Standalone) RecordSettings(dir string) error { return s.p.config.AdoptionOf(dir).Record() }

// GiveBackSettings follows Release, for a single server that will have the data in home. It can be repeated.
func (s Standalone) GiveBackSettings(home string) (notes []string, err error) {
	return s.p.config.GiveBack(home)
}

// EnableChecksums enables data checksums in stopped data, if that is safe. Otherwise it leaves every page as it is, and
// logs and records why. pg_checksums changes the control file last, so an interrupted run only has to be repeated.
// progress may be nil.
func (s Standalone) EnableChecksums(ctx context.Context, progress func(string)) error {
	dir, log := s.p.opt.DataDir, s.p.opt.Log
	c, err := wal.ReadControl(dir)
	if err != nil || c.DataChecksums {
		return err
	}
	obstacle := checksumObstacle(ctx, dir, c, func(read int64) {
		if progress != nil {
			progress(bytesize.Format(read) + " checked")
		}
	})
	if err := ctx.Err(); err != nil {
		return err
	}
	if obstacle != nil {
		log.Warn("data checksums cannot safely be enabled, so the data is adopted without them", "reason", obstacle.Error())
		// The record of the adoption, a file in the data directory, keeps the reason for checksumAdvice.
		return adopted.Update(dir, func(r *adopted.Record) { r.NoChecksums = obstacle.Error() })
	}
	if _, err = s.p.runTool(ctx, toolSpec{name: "pg_checksums", args: []string{"--enable", "--progress", "-D", dir}, stderr: progress}); err == nil {
		log.Info("data checksums enabled")
	}
	return err
}

// checksumObstacle returns why pg_checksums must not write to this data, which may be the only copy.
func checksumObstacle(ctx context.Context, dir string, c wal.Control, progress func(read int64)) error {
	if c.State != wal.StateShutDown || fsinfo.HasEntry(filepath.Join(dir, "backup_label")) {
		return errors.New("the data had yet to be recovered, as a base backup has")
	}
	d, err := pages.Open(dir)
	if err != nil {
		return err
	}
	return d.CheckPlain(ctx, progress)
}

// checksumAdvice is for data without checksums. It recommends them only if nothing is known against them.
func checksumAdvice(dir string) string {
	const off = "data checksums are off, so most damage to pages is neither found nor repaired"
	obstacle := adopted.Load(dir).NoChecksums
	if _, err := pages.Open(dir); errors.Is(err, pages.ErrUnsupported) {
		obstacle = err.Error()
	}
	if obstacle != "" {
		return off + "; they cannot safely be enabled: " + obstacle
	}
	return off + ": see docs/guides/swap.md#enable-checksums"
}

// habitsSQL finds what did no harm on a single server: its kind, how often it occurs, and an example.
const habitsSQL = `SELECT 'trust', count(*), min(address) FROM pg_hba_file_rules WHERE auth_method = 'trust' AND type <> 'local'
		AND address !~ '^(127[.][0-9.]+|::1|localhost|samehost)$' HAVING count(*) > 0
	UNION ALL SELECT 'md5', count(*), min(rolname::text) FROM pg_authid WHERE rolcanlogin AND starts_with(rolpassword, 'md5') HAVING count(*) > 0
	UNION ALL SELECT 'checksums', 1, '' WHERE current_setting('data_checksums') = 'off'`

// Advice says what the running database does that matters more in a cluster. All of it may be intended.
func (s Standalone) Advice(ctx context.Context) (advice []string, err error) {
	rows, err := s.p.queryDatabase(ctx, "", habitsSQL)
	advice = s.p.config.AccessNotes()
	for _, r := range rows {
		example := strings.ToValidUTF8(r[2], "?")
		if r[1] != "1" {
			example += ", " + r[1] + " in all"
		}
		switch r[0] {
		case "trust":
			advice = append(advice, "pg_hba.conf admits network clients without a password (trust for "+example+
				"): publish no port, or set passwords and replace the rule (pgquorum hba list)")
		case "md5":
			advice = append(advice, "a change of the primary ends the sessions of roles with an MD5 password ("+example+
				"): set it again with password_encryption = 'scram-sha-256'")
		case "checksums":
			advice = append(advice, checksumAdvice(s.p.opt.DataDir))
		}
	}
	return advice, err
}

// Release makes a member's stopped data that of a single server, with all its WAL replayed. The notes say what could
// not be removed: an object that the user's depend on must not keep the user from leaving. It can be repeated.
func (s Standalone) Release(ctx context.Context) (notes []string, err error) {
	p := s.p
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	if err := p.endRecovery(ctx); err != nil {
		return nil, fmt.Errorf("end recovery: %w", err)
	}
	// OID 10 is the bootstrap superuser, which has to stay whatever its name. A role can be dropped only after it has
	// lost its objects and privileges in every database.
	roles := "SELECT oid::regrole::text FROM pg_roles WHERE oid <> 10 AND rolname IN ('" + conf.LocalRole + "', " + conf.QuoteLiteral(p.opt.ReplUser) + ")"
	disown := tryEachSQL(roles, "REASSIGN OWNED BY %1$s TO SESSION_USER; DROP OWNED BY %1$s")
	databases, hasRaised, err := s.findRemains(ctx, roles)
	if err != nil {
		return nil, fmt.Errorf("list the databases: %w", err)
	}
	for _, db := range databases {
		kept, err := s.run(ctx, db, tryEachSQL("SELECT 'pgquorum'", "DROP EXTENSION IF EXISTS %s")+disown+
			"SELECT "+answerSQL("extname")+" FROM pg_extension WHERE extname = 'pgquorum'\n")
		switch {
		case exitedByItself(err):
			notes = append(notes, fmt.Sprintf("database %q was not cleaned: %q", db, err))
		case err != nil:
			return nil, err
		case len(kept) > 0:
			notes = append(notes, fmt.Sprintf("the extension pgquorum stays in database %q: DROP EXTENSION pgquorum names what depends on it", db))
		}
	}
	if hasRaised {
		_, err = s.run(ctx, "", changeDefaultsSQL(raisedDefaultsSQL)+"\n")
	}
	if exitedByItself(err) {
		notes = append(notes, fmt.Sprintf("roles and databases whose synchronous_commit was local or remote_write keep on: %q", err))
	} else if err != nil {
		return nil, err
	}
	// The roles may also own what belongs to no database, such as a database. They are disabled in case they cannot be dropped.
	kept, err := s.run(ctx, "", disown+tryEachSQL(roles, "ALTER ROLE %s NOLOGIN NOSUPERUSER NOREPLICATION PASSWORD NULL")+tryEachSQL(roles, "DROP ROLE %s")+
		"SELECT "+answerSQL("name")+" FROM ("+roles+") r (name)\n")
	if err != nil {
		return nil, fmt.Errorf("drop the cluster's roles: %w", err)
	}
	for _, role := range kept {
		notes = append(notes, fmt.Sprintf("the role %s stays: DROP ROLE %[1]s names what depends on it", role))
	}
	return append(notes, s.placeholderNotes()...), s.removeFiles()
}

// findRemains lists the databases in which the roles of a query have objects or privileges, or that may have our extension. It
// also reports whether a default of synchronous_commit is raised. Each of these takes a server of its own, while the database is
// down. The roles lose what they have in the database of this server when they are dropped.
func (s Standalone) findRemains(ctx context.Context, roles string) (databases []string, hasRaised bool, err error) {
	const raised = "raised"
	concernsRoles := "datname <> current_database() AND " +
		"EXISTS (SELECT FROM pg_shdepend WHERE dbid = d.oid AND refclassid = 'pg_authid'::regclass AND refobjid::regrole::text IN (" + roles + "))"
	answers, err := s.run(ctx, "", "SELECT "+answerSQL("concat_ws(' ', oid, "+concernsRoles+", datname)")+
		" FROM pg_database d WHERE datname <> 'template0' AND datconnlimit <> -2\n"+
		"SELECT "+answerSQL("'"+raised+"'")+" WHERE EXISTS ("+raisedDefaultsSQL+")\n")
	for _, answer := range answers {
		oid, rest, _ := strings.Cut(answer, " ")
		hasObjects, name, _ := strings.Cut(rest, " ")
		switch {
		case answer == raised:
			hasRaised = true
		case hasObjects != "f" || s.mayHaveExtension(oid):
			databases = append(databases, name)
		}
	}
	return databases, hasRaised, err
}

// mayHaveExtension looks into the file of a stopped database's pg_extension, where names are stored as they are. Without
// plpgsql there, the catalog has moved or cannot be read this way.
func (s Standalone) mayHaveExtension(databaseOID string) bool {
	const pgExtensionOID = "3079"
	catalog, err := os.ReadFile(s.p.dataFile(filepath.Join("base", databaseOID, pgExtensionOID)))
	return err != nil || !bytes.Contains(catalog, []byte("plpgsql")) || bytes.Contains(catalog, []byte("pgquorum"))
}

// placeholderNotes names the placeholders of lost logical slots. They stay, or their consumers would skip changes (PROTOCOL 12.10.a).
func (s Standalone) placeholderNotes() (notes []string) {
	markers, _ := filepath.Glob(slotServer{p: s.p}.marker("*"))
	for _, marker := range markers {
		notes = append(notes, fmt.Sprintf("the logical slot %s was lost, and a physical slot of that name keeps its consumer from skipping changes: "+
			"have the consumer begin with a new snapshot, and run SELECT pg_drop_replication_slot('%[1]s')", filepath.Base(filepath.Dir(marker))))
	}
	return notes
}

func (s Standalone) removeFiles() error {
	if _, err := hacleanup.DropSlots(s.p.opt.DataDir, cluster.IsSlotName); err != nil {
		return err
	}
	// These are the marks on tablespace directories, the last good configuration and the record of its version, the
	// copy of the key-value store, and the command line that shows a member's server.
	files, _ := filepath.Glob(s.p.dataFile("pg_tblspc/*/pgquorum.owner"))
	for _, name := range []string{confsync.GoodHBAFile, confsync.GoodIdentFile, confsync.GoodSettingsFile, datadir.ConfigRecordFile, pgremote.StoreFile, postmasterOpts} {
		files = append(files, s.p.dataFile(name), durable.TempName(s.p.dataFile(name)))
	}
	return durable.Remove(files...)
}

// tryEachSQL runs a statement for each row of a query, and ignores its errors.
func tryEachSQL(query, format string) string {
	return "DO " + conf.QuoteLiteral("DECLARE x text; BEGIN FOR x IN "+query+" LOOP BEGIN EXECUTE format('"+format+"', x); "+
		"EXCEPTION WHEN OTHERS THEN NULL; END; END LOOP; END") + "\n"
}

// answerSQL encodes a name for run. A single-user server prints values without quoting.
func answerSQL(column string) string {
	return "'pgquorum_answer_' || encode(convert_to(" + column + ", getdatabaseencoding()), 'hex')"
}

// run runs statements in a database, or in any for "", and returns the values of answerSQL.
func (s Standalone) run(ctx context.Context, db, input string) (answers []string, err error) {
	input = "SET statement_timeout = 0\nSET lock_timeout = '5s'\n" + input // a prepared transaction keeps its locks
	var out string
	if db == "" {
		out, err = s.p.runSingleUser(ctx, input)
	} else {
		out, err = s.p.runSingleUserIn(ctx, db, input)
	}
	for _, found := range regexp.MustCompile(`pgquorum_answer_((?:[0-9a-f]{2})+)`).FindAllStringSubmatch(out, -1) {
		name, _ := hex.DecodeString(found[1])
		answers = append(answers, string(name))
	}
	return answers, err
}
