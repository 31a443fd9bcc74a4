// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/basebackup"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/password"
	"github.com/pgquorum/pgquorum/pgctl/proc"
	"github.com/pgquorum/pgquorum/pgctl/slots"
	"github.com/pgquorum/pgquorum/pgctl/upstream"
)

// scramIterations is 1. Our passwords are 256 random bits, so more iterations would add no security and cost time at
// each connection. Server and libpq of 15 to 18 accept it.
const scramIterations = 1

// rewindFunctions is a table f of the functions that pg_rewind calls on its source.
const rewindFunctions = `unnest(ARRAY['pg_catalog.pg_ls_dir(text, boolean, boolean)', 'pg_catalog.pg_stat_file(text, boolean)',
	'pg_catalog.pg_read_binary_file(text)', 'pg_catalog.pg_read_binary_file(text, bigint, bigint, boolean)']) f`

// EnsureRole creates or corrects the cluster's two roles: restoring a dump of another cluster changes them, and so may a script that
// locks unknown roles. It reports whether anything had to change. Call it on a primary only. It does not wait for standbys: perhaps they
// cannot log in exactly because the role is wrong.
func (p *Postgres) EnsureRole(ctx context.Context) (changed bool, err error) {
	s, err := p.keep(ctx, forLooking)
	if err != nil {
		return false, fmt.Errorf("ensure replication role: %w", err)
	}
	defer p.leave(forLooking, s)
	if err := p.keepDatabase(ctx, s); err != nil {
		return false, fmt.Errorf("keep a database open for our sessions: %w", err)
	}
	if changed, err = p.putRolesBack(ctx, s); err != nil {
		return false, fmt.Errorf("ensure replication role: %w", err)
	}
	granted, err := p.putGrantsBack(ctx, s)
	if err != nil {
		return false, fmt.Errorf("grant the cluster's roles what they need: %w", err)
	}
	return changed || granted, nil
}

// keepDatabase opens postgres or template1 again if neither is open: other nodes can log in to no other database (PROTOCOL 12.6).
func (p *Postgres) keepDatabase(ctx context.Context, s *session) error {
	out, err := s.query(ctx, "SELECT datname, datallowconn FROM pg_database WHERE datname IN ('"+mainDB+"', '"+templateDB+"') AND datconnlimit <> -2 ORDER BY 2 DESC, 1")
	if err != nil || len(out[0]) == 0 || out[0][0][1] == "t" {
		return err
	}
	db := out[0][0][0]
	p.opt.Log.Warn("a database is opened again: the cluster needs postgres or template1; to keep users out, REVOKE CONNECT from PUBLIC", "name", db)
	_, err = s.change(ctx, []string{"ALTER DATABASE " + db + " ALLOW_CONNECTIONS true"})
	return err
}

// What the cluster's roles may do. The password follows.
const (
	replAttributes  = " LOGIN REPLICATION NOSUPERUSER NOCREATEDB NOCREATEROLE NOBYPASSRLS CONNECTION LIMIT -1 VALID UNTIL 'infinity' PASSWORD "
	localAttributes = " LOGIN REPLICATION SUPERUSER CONNECTION LIMIT -1 VALID UNTIL 'infinity' PASSWORD "
)

// putBack is the statement that makes or corrects a role, if one is needed. found is the role's password, and whether its attributes are right.
func putBack(name, attributes string, secret Secret, found []row) []string {
	switch {
	case len(found) == 0:
		return []string{"CREATE ROLE " + name + attributes + conf.SQLText(verifier(secret))}
	case found[0][1] != "t" || !verifies(found[0][0], secret):
		return []string{"ALTER ROLE " + name + attributes + conf.SQLText(verifier(secret))}
	}
	return nil
}

func (p *Postgres) putRolesBack(ctx context.Context, s *session) (bool, error) {
	name, lit, local := conf.SQLName(p.opt.ReplUser), conf.SQLText(p.opt.ReplUser), conf.SQLText(conf.LocalRole)
	const logsIn = "SELECT coalesce(rolpassword, ''), rolcanlogin AND rolreplication AND rolconnlimit = -1 AND coalesce(rolvaliduntil, 'infinity') = 'infinity'"
	out, err := s.query(ctx, logsIn+` AND NOT (rolsuper OR rolcreaterole OR rolcreatedb OR rolbypassrls) FROM pg_authid WHERE rolname = `+lit+`;
		`+logsIn+` FROM pg_authid WHERE rolname = `+local+`;
		SELECT coalesce(' IN DATABASE ' || quote_ident(d.datname), '') FROM pg_db_role_setting JOIN pg_authid a ON a.oid = setrole
		LEFT JOIN pg_database d ON d.oid = setdatabase WHERE a.rolname = `+lit+`;
		SELECT r.rolname, m.rolname, g.rolname FROM pg_auth_members x JOIN pg_authid r ON r.oid = x.roleid JOIN pg_authid m ON m.oid = x.member
		LEFT JOIN pg_authid g ON g.oid = x.grantor WHERE m.rolname = `+lit+` OR r.rolname IN (`+lit+`, `+local+`)`)
	if err != nil {
		return false, err
	}
	sql := putBack(name, replAttributes, p.creds().Replication, out[0])
	sql = append(sql, putBack(conf.LocalRole, localAttributes, p.creds().Local, out[1])...) // our session outlives a change of its role
	for _, where := range out[2] {
		sql = append(sql, "ALTER ROLE "+name+where[0]+" RESET ALL")
	}
	for _, m := range out[3] {
		revoke := "REVOKE " + conf.SQLName(m[0]) + " FROM " + conf.SQLName(m[1])
		if p.major() >= 16 { // each grantor's grant is one of its own
			revoke += " GRANTED BY " + conf.SQLName(m[2]) + " CASCADE"
		}
		sql = append(sql, revoke)
	}
	return s.change(ctx, sql)
}

// change runs statements, if there are any, as one transaction. An error leaves none open.
func (s *session) change(ctx context.Context, sql []string) (changed bool, err error) {
	if len(sql) == 0 {
		return false, nil
	}
	// Whoever may change these objects can also lock them. Others watch Postgres in this session, so it must not wait for him.
	_, err = s.query(ctx, "SET LOCAL lock_timeout = '200ms'; "+strings.Join(sql, "; "))
	return err == nil, err
}

// putGrantsBack grants only what is missing: a restore may be changing the same objects, and one of two such statements fails.
//
// The replication role gets what pg_rewind needs, in database postgres. It gets that in template1 only if postgres is gone, because every new
// database would inherit it.
//
// Both roles get CONNECT on template0, which lets nobody in and is in no dump. Postgres refuses to drop a role that has a privilege, so the
// DROP ROLE in a dump of pg_dumpall --clean cannot take them away.
func (p *Postgres) putGrantsBack(ctx context.Context, s *session) (bool, error) {
	role := conf.SQLText(p.opt.ReplUser)
	here := "current_database() = '" + mainDB + "'"
	if p.homes.mainGone() {
		here = "current_database() IN ('" + mainDB + "', '" + templateDB + "')"
	}
	out, err := s.query(ctx, `SELECT 'CONNECT ON DATABASE template0', rolname FROM pg_database d, pg_authid a WHERE datname = 'template0' AND datconnlimit <> -2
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
		sql = append(sql, "GRANT "+r[0]+" TO "+conf.SQLName(r[1]))
	}
	return s.change(ctx, sql)
}

// verifier is the form in which Postgres stores a password of ours.
func verifier(secret Secret) string { return password.Verifier(string(secret), scramIterations) }

// verifies reports whether Postgres has stored this password in the form that we use.
func verifies(stored string, secret Secret) bool {
	return strings.HasPrefix(stored, fmt.Sprintf("SCRAM-SHA-256$%d:", scramIterations)) && password.Matches(stored, "", string(secret))
}

// OtherPassword compares the superuser in the database with POSTGRES_USER and POSTGRES_PASSWORD. It returns what
// differs and what to do about it; empty when nothing does, or when that cannot be known. It reads the stored
// password and does not try to log in.
func (p *Postgres) OtherPassword(ctx context.Context) (string, error) {
	given, user := password.Given(proc.Variable(p.opt.Env, "POSTGRES_PASSWORD")), p.opt.Superuser
	if given == "" {
		return "", nil
	}
	out, err := p.ask(ctx, forLooking, "SELECT coalesce(rolpassword, '') FROM pg_authid WHERE rolname = "+conf.SQLText(user))
	switch {
	case err != nil:
		return "", fmt.Errorf("compare the password: %w", err)
	case len(out[0]) == 0:
		return fmt.Sprintf("the database has no user %s (POSTGRES_USER): name the one that it was made with, or CREATE ROLE %s", user, conf.SQLName(user)), nil
	case !password.Matches(out[0][0][0], user, given):
		return fmt.Sprintf("POSTGRES_PASSWORD is not the password of user %s: set the old one again, or take the new one over with ALTER ROLE %s PASSWORD '...'",
			user, conf.SQLName(user)), nil
	}
	return "", nil
}

// Verifier is what is stored of a user's password, if that is for SCRAM and the user may log in. It is empty for the cluster's roles.
//
// One caller asks at a time, and ctx only limits the wait for that turn. To give up later would end the session. On a slow server each client would
// then begin another login of ours, and these would keep the server slow.
func (p *Postgres) Verifier(ctx context.Context, user string) (string, error) {
	select {
	case p.lookingUp <- struct{}{}:
		defer func() { <-p.lookingUp }()
	case <-ctx.Done():
		return "", fmt.Errorf("wait to look up the password of a user: %w", ctx.Err())
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), connectTimeout)
	defer cancel()
	out, err := p.ask(ctx, forLogins, "SELECT rolpassword FROM pg_authid WHERE rolcanlogin AND rolpassword LIKE 'SCRAM-SHA-256$%' AND rolname = "+conf.SQLText(user)+
		" AND rolname NOT IN ("+conf.SQLText(p.opt.ReplUser)+", "+conf.SQLText(conf.LocalRole)+")")
	if err != nil {
		return "", fmt.Errorf("look up the password of a user: %w", err)
	}
	if len(out[0]) == 0 {
		return "", nil
	}
	return out[0][0][0], nil
}

// withoutDigest are the signature algorithms without a digest of their own, by their number in a certificate.
var withoutDigest = map[string]string{"1.3.101.112": "Ed25519", "1.3.101.113": "Ed448"}

// checkCertificate refuses a server certificate whose signature algorithm has no digest: channel binding does not
// work with it (PROTOCOL 12.2.c).
func checkCertificate(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil //nolint:nilerr // Postgres says it better when it starts
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return nil
	}
	var cert struct{ Signed, Algorithm, Signature asn1.RawValue }
	var algorithm pkix.AlgorithmIdentifier
	if _, err := asn1.Unmarshal(block.Bytes, &cert); err != nil {
		return nil //nolint:nilerr // as above
	}
	if _, err := asn1.Unmarshal(cert.Algorithm.FullBytes, &algorithm); err != nil {
		return nil //nolint:nilerr // as above
	}
	if name := withoutDigest[algorithm.Algorithm.String()]; name != "" {
		return fmt.Errorf("use certificate %s: an %s signature cannot carry the channel binding that replication needs", path, name)
	}
	return nil
}

// EnsureSlots creates, moves and drops replication slots, so that WAL is kept for the other members (PROTOCOL 12.4).
// Package slots decides what is needed. It returns how much WAL is kept for members that are away.
func (p *Postgres) EnsureSlots(ctx context.Context, members []cluster.Place) ([]cluster.Kept, error) {
	kept, err := p.ensureSlots(ctx, p.withUnarchived(members))
	if err != nil {
		return nil, fmt.Errorf("ensure slots: %w", err)
	}
	return kept, nil
}

func (p *Postgres) ensureSlots(ctx context.Context, members []cluster.Place) ([]cluster.Kept, error) {
	s, err := p.keep(ctx, forLooking)
	if err != nil {
		return nil, err
	}
	defer p.leave(forLooking, s)
	out, err := s.query(ctx, `SELECT slot_name, active, restart_lsn, wal_status = 'lost'
		FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary;
		SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END`)
	if err != nil {
		return nil, err
	}
	space, err := p.Space()
	if err != nil {
		p.opt.Log.Debug("disk space is not known", "err", err) // then no slot is dropped for keeping too much
	}
	var have []slots.Slot
	for _, r := range out[0] {
		have = append(have, slots.Slot{Name: r[0], Active: r[1] == "t", Restart: lsn(r[2]), Lost: r[3] == "t"})
	}
	steps, kept := slots.Plan(have, members, lsn(out[1][0][0]), space)
	for _, x := range steps {
		sql := map[slots.Act]string{
			slots.Make: makeSlot(x.Slot), slots.Drop: "SELECT pg_drop_replication_slot(" + conf.SQLText(x.Slot) + ")",
			slots.Advance: fmt.Sprintf("SELECT pg_replication_slot_advance(%s, '%s')", conf.SQLText(x.Slot), x.To),
		}[x.Act]
		// 55006: the slot became active, so its member moves it itself. 55000: there is nothing to advance to. 53400: there is no place for
		// another slot. That must not end the start of this node: EndSender refuses the member that has none.
		p.making.Lock()
		_, err := s.query(ctx, sql)
		p.making.Unlock()
		if err != nil && !slices.Contains([]string{"55006", "55000", "22023", "53400"}, sqlState(err)) {
			return nil, err
		}
		if k := x.Kept; k != nil && err == nil {
			p.opt.Log.Warn("wal is not kept for a member any more: it took too much of the disk", "slot", x.Slot,
				"kept_mb", k.Bytes>>20, "most_mb", k.Most>>20, "free_mb", space.Free>>20)
		}
	}
	return kept, nil
}

// Consumers is what KeepLogical has to know.
type Consumers struct {
	Primary bool
	Slots   []string // on a standby: the primary's logical slots that are to survive a failover; on a primary: those that some standby lacks
	Names   []string // on a primary: the standbys that commits wait for, and
	Awaited []string // the slots of those that logical consumers wait for
}

// Logical is what there is to say about logical slots.
type Logical struct {
	Keep, End []string // on a primary: the slots that are to survive, and the others
	Unready   []string // on a standby: those that would not survive if it won
	Advice    []string
	Decoding  bool // wal_level allows logical slots
}

// KeepLogical looks after the logical slots of users, so that their consumers go on after a failover (PROTOCOL 12.7 to 12.10).
func (p *Postgres) KeepLogical(ctx context.Context, c Consumers) (Logical, error) {
	found, err := p.keepLogical(ctx, c)
	if err != nil {
		return Logical{}, fmt.Errorf("keep logical slots: %w", err)
	}
	return found, nil
}

func (p *Postgres) keepLogical(ctx context.Context, c Consumers) (out Logical, err error) {
	rows, err := p.ask(ctx, forLooking, slots.LogicalSQL+"; SHOW wal_level")
	if err != nil {
		return out, err
	}
	out.Decoding = rows[1][0][0] == "logical"
	var have []slots.Logical
	for _, r := range rows[0] {
		have = append(have, slots.ReadLogical(r))
	}
	if c.Primary {
		if err := p.setLogical(c, false); err != nil {
			return out, err
		}
		out.Keep, out.End, out.Advice = slots.OnPrimary(have, p.major())
		out.Advice = append(out.Advice, p.homes.advice()...)
		if slices.ContainsFunc(have, func(s slots.Logical) bool { return s.Active && slices.Contains(c.Slots, s.Name) }) {
			// A copy begins where no transaction is open. This record is such a place, and Postgres writes one only every 15 s.
			_, err = p.ask(ctx, forLooking, "SELECT pg_log_standby_snapshot()")
		}
		if err == nil && p.major() >= slots.FirstWithFailover {
			err = p.forgetRows(ctx, rowsKept)
		}
		return out, err
	}
	for _, name := range slots.Left(c.Slots, have, p.major()) {
		if _, err := p.ask(ctx, forLooking, "SELECT pg_drop_replication_slot("+conf.SQLText(name)+")"); err != nil {
			return out, err
		}
		p.opt.Log.Info("a logical slot was dropped, which this node had as the primary", "slot", name)
	}
	out.Unready, out.Advice = slots.Unready(c.Slots, have)
	// Only now: a slot of the same name would end the slot sync worker, and Postgres starts the next one 10 s later.
	// Nobody but that worker can drop a copy, so it goes on until the last one is gone.
	copies := p.major() >= slots.FirstWithFailover && (len(c.Slots) > 0 || slices.ContainsFunc(have, func(s slots.Logical) bool { return s.Copy }))
	if err = p.setLogical(c, copies); err == nil && copies {
		err = p.wakeSlotSync(ctx)
	}
	return out, errors.Join(err, p.forgetRows(ctx, 0))
}

// rowsKept is how long a standby that is away keeps the primary from removing dead rows.
const rowsKept = 10 * time.Minute

// forgetRows lets VACUUM remove what members wanted to keep that have been away for so long. When such a member is back, it copies the logical
// slots anew that would have needed these rows. A standby keeps rows for nobody. What its slots have from its time as the primary would
// go on to the new one with its feedback, for ever (PROTOCOL 12.4).
func (p *Postgres) forgetRows(ctx context.Context, away time.Duration) error {
	out, err := p.ask(ctx, forLooking, fmt.Sprintf(`SELECT slot_name, CASE WHEN r THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END
		FROM pg_replication_slots s, pg_is_in_recovery() r WHERE slot_type = 'physical' AND NOT active AND coalesce(s.xmin, catalog_xmin) IS NOT NULL
		AND (r OR (to_jsonb(s)->>'inactive_since')::timestamptz < now() - interval '%d ms')`, away.Milliseconds()))
	if err != nil {
		return err
	}
	for _, r := range out[0] {
		if !cluster.IsSlotName(r[0]) {
			continue
		}
		if err := basebackup.ForgetRows(ctx, p.Local(), r[0], lsn(r[1])); err != nil && sqlState(err) != codeSlotInUse {
			return err
		}
		p.opt.Log.Info("dead rows are not kept any more for a member that does not stream from here", "slot", r[0])
	}
	return nil
}

// codeSlotInUse is the SQLSTATE for a slot that has become active.
const codeSlotInUse = "55006"

// setLogical changes the settings for logical slots.
func (p *Postgres) setLogical(c Consumers, copies bool) error {
	p.setting.Lock()
	defer p.setting.Unlock()
	gone := p.homes.mainGone()
	p.mu.Lock()
	s, checked, had, extra := p.applied, p.checked, p.copies, p.extra
	p.copies = copies
	if copies { // only then, because a change restarts the WAL receiver
		p.extra = withSyncDatabase(extra, gone)
	}
	same := had == copies && slices.Equal(extra, p.extra)
	p.mu.Unlock()
	last := s.Awaited
	if c.Primary && slices.Equal(s.SyncNames, c.Names) { // if the list has changed meanwhile, the Awaited that came with it stays
		s.Awaited = c.Awaited
	}
	if same && slices.Equal(s.Awaited, last) {
		return nil
	}
	changed, err := p.write(s, true)
	p.mu.Lock()
	p.checked = checked
	if err != nil {
		p.copies, p.extra = had, extra
	}
	p.mu.Unlock()
	if err != nil || !changed {
		return err
	}
	return p.reload()
}

// wakeSlotSync has the slot sync worker look for changes now. By itself it waits up to 30 s, and what it has not copied when the
// primary dies, the consumer gets twice. If there is none, a new connection makes the postmaster think of it.
func (p *Postgres) wakeSlotSync(ctx context.Context) error {
	found, err := upstream.SignalSlotSync(p.Pid(), syscall.SIGHUP)
	if err == nil && !found {
		_, err = p.run(ctx, "wake", "SELECT")
	}
	return err
}

// makeSlot makes a slot if there is none. Hold p.making while it runs: the check and the creation are not atomic.
func makeSlot(name string) string {
	return "SELECT pg_create_physical_replication_slot(" + conf.SQLText(name) + `, true)
		WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = ` + conf.SQLText(name) + ")"
}

// senderOf is the process id of the WAL sender that uses a slot; 0 when there is none or Postgres does not answer.
func (p *Postgres) senderOf(ctx context.Context, slot string) int {
	out, err := p.ask(ctx, forActing, "SELECT active_pid FROM pg_replication_slots WHERE slot_name = "+conf.SQLText(slot))
	if err != nil || len(out[0]) == 0 {
		return 0
	}
	return int(number(out[0][0][0]))
}

// EndSender ends the WAL sender that uses a slot (PROTOCOL 3.1.d). It returns once that sender is gone, with the end
// of the WAL on disk after that, or zero in recovery. It also creates the slot if there is none: the member is about
// to stream, and EnsureSlots may not know a new member yet.
func (p *Postgres) EndSender(ctx context.Context, slot string) (flush cluster.LSN, err error) {
	err = poll(ctx, 2*time.Millisecond, func() (bool, error) {
		p.making.Lock()
		out, err := p.ask(ctx, forActing, `SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots
			WHERE active_pid IS NOT NULL AND slot_name = `+conf.SQLText(slot)+`;
			`+makeSlot(slot)+`;
			SELECT CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_flush_lsn() END`)
		p.making.Unlock()
		if err != nil {
			return false, err
		}
		flush = lsn(out[2][0][0])
		return len(out[0]) == 0, nil
	})
	if err != nil {
		return 0, fmt.Errorf("end wal sender of %s: %w", slot, err)
	}
	return flush, nil
}

// Checkpoint runs a CHECKPOINT. On a standby that makes a restart point.
func (p *Postgres) Checkpoint(ctx context.Context) error {
	if _, err := p.run(ctx, "checkpoint", "CHECKPOINT"); err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	return nil
}

// ResumeReplay resumes a paused replay and ends the sessions that replay waits for, because Postgres starts a WAL
// receiver only after it has replayed everything (PROTOCOL 5.5.g). It returns how many sessions it ended.
// pg_blocking_pids does not cover the startup process. But replay waits for locks on relations, so every session that
// holds such a lock is in its way.
func (p *Postgres) ResumeReplay(ctx context.Context) (ended int, err error) {
	rows, err := p.run(ctx, "replay", `SELECT CASE WHEN pg_is_in_recovery() AND pg_is_wal_replay_paused() THEN pg_wal_replay_resume()::text END;
		WITH startup AS (SELECT pid, wait_event_type AS t, wait_event AS e FROM pg_stat_activity WHERE backend_type = 'startup'
			AND (wait_event_type IN ('Lock', 'BufferPin') OR wait_event LIKE 'RecoveryConflict%'))
		SELECT pg_terminate_backend(a.pid) FROM pg_stat_activity a, startup
		WHERE a.backend_type IN ('client backend', 'parallel worker') AND a.pid <> pg_backend_pid() AND a.usename <> '`+conf.LocalRole+`'
		AND CASE WHEN t = 'Lock' THEN a.backend_xmin IS NOT NULL OR EXISTS (SELECT FROM pg_locks w JOIN pg_locks h
				ON h.database = w.database AND h.relation = w.relation AND h.granted
				WHERE w.pid = startup.pid AND NOT w.granted AND h.pid = a.pid)
			ELSE a.backend_xmin IS NOT NULL OR a.state <> 'idle' END`)
	if err != nil {
		return 0, fmt.Errorf("resume replay: %w", err)
	}
	return len(rows), nil
}

// lockSQL finds a session that has, or waits for, the whole of a catalog that every login reads: pg_authid, pg_auth_members, pg_database or
// pg_db_role_setting. Any role can make one wait for that, and all logins wait behind it. The name of its role cannot be read meanwhile.
const lockSQL = `SELECT pid, coalesce(host(client_addr), 'a unix socket'), relation::regclass FROM pg_lock_status() JOIN pg_stat_get_activity(NULL) USING (pid)
	WHERE database = 0 AND relation IN (1260, 1261, 1262, 2964) AND mode = 'AccessExclusiveLock' AND xact_start < now() - interval '3 s'
	ORDER BY xact_start LIMIT 1`

// locked is Crowd for logins that wait for a lock.
func (p *Postgres) locked(ctx context.Context) (shut, holder string, err error) {
	out, err := p.ask(ctx, forLooking, lockSQL)
	for _, r := range last(out) {
		shut = "nobody can log in: a session locks " + r[2] + ", or waits to do so"
		holder = fmt.Sprintf("it is process %s, from %s. To end it, type this on the primary's machine: docker exec -u postgres CONTAINER sh -c 'kill %[1]s'", r[0], r[1])
	}
	return shut, holder, err
}
