// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/pgctl/server/home"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// Postgres drops, renames, moves or copies a database only while no other session is in it. Such a statement locks the
// database, which is here called a claim, waits 5 s for the sessions to leave, and then fails. pgquorum keeps a pool of
// sessions open for good, so they have to get out of the way in that time:
//
//  1. A survey, about twice a second, lists the databases and the claims.
//  2. If another database has become the best, each pooled session is opened there before the old one is closed.
//  3. If two surveys in a row see a claim, the cluster's remaining sessions in that database are ended. One is not
//     enough, because any role can hold a claim for an instant, before Postgres checks its privileges.

// Our sessions use database postgres if they can, else template1, else a user database.
const (
	mainDB     = home.Main
	templateDB = home.Template
)

const (
	// surveyInterval is how often we poll for claims while our sessions are in database postgres and nobody has made
	// one.
	surveyInterval = 500 * time.Millisecond
	// quietSurveyDelay is added to that while nothing happens in Postgres.
	quietSurveyDelay = 10 * time.Second
	// moveLimit bounds the logins in another database, well within the 5 s for which a claim waits.
	moveLimit = 2 * time.Second
	// goneAfter is when database postgres counts as gone for good. A restore drops it and creates it again at once.
	goneAfter = 3 * time.Second
)

// databaseChooser tracks which databases our sessions can use. They must leave one that is claimed, that is, about to
// be dropped, renamed, moved or copied (PROTOCOL 12.6). Package home decides.
type databaseChooser struct {
	mu         sync.Mutex
	known      []string      // where logins go, the best first
	moved      chan struct{} // closed when a survey changes the first of them
	offMain    bool          // the last survey has not found database postgres free
	mainAbsent bool          // it was dropped, renamed or closed
	allClaimed bool          // no database was free, and some were claimed
	mainSeen   time.Time     // when a survey has last found it

	surveyMu      sync.Mutex // held during a survey; guards the rest
	nextSurvey    time.Time
	surveyedQuiet string       // quietAt before the last survey
	claims        []home.Claim // of the last survey
	saved         []string     // what the file holds
}

// candidates returns the databases that a login tries, in order. The channel is closed when it should start over.
func (h *databaseChooser) candidates() ([]string, <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.moved == nil {
		h.moved = make(chan struct{})
	}
	return home.LoginOrder(h.known), h.moved
}

// demote makes logins try a database last, until the next survey. err is why the last login failed.
func (h *databaseChooser) demote(db string, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.known = append(slices.DeleteFunc(home.LoginOrder(h.known), func(name string) bool { return name == db }), db)
	h.mainAbsent = h.mainAbsent || (db == mainDB && databaseGone(err))
}

func (h *databaseChooser) applySurvey(s home.Survey) {
	h.mu.Lock()
	defer h.mu.Unlock()
	names := s.Names()
	if h.moved != nil && home.LoginOrder(names)[0] != home.LoginOrder(h.known)[0] {
		close(h.moved)
		h.moved = nil
	}
	best, free := s.Best()
	h.known, h.offMain, h.allClaimed = names, best.Name != mainDB, !free && len(s.Claims) > 0
	h.mainAbsent = !slices.Contains(names, mainDB)
	if !h.mainAbsent {
		h.mainSeen = time.Now()
	}
}

func (h *databaseChooser) isOffMain() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.offMain
}

// loginsMayBlock reports whether our logins may be blocked by a claim, because there is no other database to use.
func (h *databaseChooser) loginsMayBlock() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mainAbsent || h.allClaimed
}

// mainGone reports whether database postgres is gone or closed, and not just being recreated.
func (h *databaseChooser) mainGone() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mainAbsent && time.Since(h.mainSeen) > goneAfter
}

// advice explains what the cluster cannot do while neither postgres nor template1 exists.
func (h *databaseChooser) advice() []string {
	gone := h.mainGone()
	h.mu.Lock()
	defer h.mu.Unlock()
	if !gone || slices.Contains(h.known, templateDB) {
		return nil
	}
	return []string{"no node can be rewound or cloned, and no logical slot is copied, while neither database postgres nor template1 is there: " +
		"CREATE DATABASE postgres TEMPLATE template0"}
}

// load reads the names that the last run has saved.
func (h *databaseChooser) load(path string) {
	if text, _ := os.ReadFile(path); len(text) > 0 {
		h.saved = strings.Split(string(text), "\x00")
		h.known = append([]string{mainDB, templateDB}, h.saved...)
	}
}

// databasesFile lists some user databases. If postgres and template1 are both gone, a start has no other way to find
// one.
func (p *Postgres) databasesFile() string { return p.stateFile("databases") }

func (p *Postgres) saveDatabases(s home.Survey) error {
	names := home.UserDatabases(s.Names())
	if slices.Equal(names, p.databases.saved) {
		return nil
	}
	p.databases.saved = names // on a full disk, do not try again and again
	return p.writer.save(p.databasesFile(), []byte(strings.Join(names, "\x00")))
}

// surveyIfDue starts a survey of the databases if one is due. It does not wait: a slow login must not make Postgres
// seem unresponsive. quiet is the WAL position if no other session is at work, and otherwise empty. While it stays the
// same, surveys are rarer: a claim or a lock takes a session at work, or WAL.
func (p *Postgres) surveyIfDue(ctx context.Context, quiet string) {
	h := &p.databases
	if !h.surveyMu.TryLock() {
		return
	}
	srv, started, stopRequested := p.supervisor.state()
	pooled := p.sessions.snapshot()
	up := started && !stopRequested && pooled[forMonitoring] != nil && !pooled[forMonitoring].ended.Load()
	next := h.nextSurvey
	lacking := pooled[forUrgent] == nil || slices.ContainsFunc(pooled[:], func(s *session) bool { return s != nil && s.ended.Load() })
	if quiet != "" && quiet == h.surveyedQuiet && !lacking {
		next = next.Add(quietSurveyDelay)
	}
	// While there is a claim, or our sessions are not in database postgres, every call surveys.
	if !up || (time.Now().Before(next) && len(h.claims) == 0 && !h.isOffMain()) {
		h.surveyMu.Unlock()
		return
	}
	h.nextSurvey, h.surveyedQuiet = time.Now().Add(surveyInterval+p.doubt()/4), quiet
	go func() {
		defer h.surveyMu.Unlock()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*p.loginTimeout())
		defer cancel()
		if err := p.vacateClaimedDatabases(ctx, srv, pooled); err != nil {
			h.surveyedQuiet = ""
			p.opt.Log.Debug("our sessions stay where they are", "err", err)
		}
	}()
}

// vacateClaimedDatabases moves the pooled sessions to the best database, and terminates the cluster's sessions in
// claimed databases.
func (p *Postgres) vacateClaimedDatabases(ctx context.Context, srv *server, pooled [poolSize]*session) error {
	out, err := pooled[forMonitoring].queryPrepared(ctx, splitScript(home.SQL)...)
	if err != nil {
		return fmt.Errorf("survey the databases: %w", err)
	}
	s, ok := home.ParseSurvey(out)
	if !ok {
		return fmt.Errorf("survey the databases: %d results", len(out))
	}
	persistent := s.PersistentClaims(p.databases.claims)
	p.databases.claims = s.Claims
	p.databases.applySurvey(s)

	// A restore may just have changed our role. Only a session that is open already can put it back.
	var roleErr error
	if !s.Standby && s.BlocksClaim(pooled[forMonitoring].pid(), s.Claims) {
		_, roleErr = p.repairRoles(ctx, pooled[forMonitoring])
	}
	moved := p.movePooledSessions(ctx, srv, s, pooled)
	if strings.HasPrefix(sqlState(moved), classAuthorization) {
		roleErr = moved
	}
	ended := p.evictClusterSessions(ctx, persistent)
	for as, k := range pooled {
		if k != nil && roleErr == nil && s.BlocksClaim(k.pid(), persistent) { // if it is still pooled, no other database accepted us
			p.replacePooledSession(srv, poolSlot(as), k, nil)
		}
	}
	return errors.Join(roleErr, moved, ended, p.saveDatabases(s))
}

// classAuthorization is the SQLSTATE class of a login that is refused for its role or password.
const classAuthorization = "28"

// movePooledSessions opens each pooled session in the best database before it closes the old one. It also reopens those
// that were terminated, as by replay of DROP DATABASE: later there may be no connection slot left.
func (p *Postgres) movePooledSessions(ctx context.Context, srv *server, s home.Survey, pooled [poolSize]*session) error {
	best, ok := s.Best()
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, moveLimit+p.doubt())
	defer cancel()
	for i, old := range pooled {
		as := poolSlot(i)
		if (old == nil && as != forUrgent) || (old != nil && s.Sessions[old.pid()] == best.OID) {
			continue
		}
		opened, err := p.login(ctx, best.Name, p.startupParams(as.name(), as.settings()), nil)
		if err != nil {
			return err
		}
		if p.replacePooledSession(srv, as, old, opened) && as == forMonitoring {
			p.opt.Log.Info("our sessions have moved to another database", "name", best.Name)
		}
	}
	return nil
}

// replacePooledSession pools made, which may be nil, in place of old. If old is no longer pooled, or the server is
// stopping, it closes made.
func (p *Postgres) replacePooledSession(srv *server, as poolSlot, old, opened *session) (replaced bool) {
	unused := opened
	p.supervisor.whileServing(srv, func() { replaced, unused = p.sessions.compareAndSwap(as, old, opened) })
	if unused != nil {
		unused.close()
	}
	return replaced
}

// evictClusterSessions terminates the cluster's other sessions in claimed databases: our own that run a task there, and
// those of other nodes (pg_rewind and slot sync workers). A person who is logged in as our local role is spared.
func (p *Postgres) evictClusterSessions(ctx context.Context, claims []home.Claim) error {
	if len(claims) == 0 {
		return nil
	}
	databases, spared := []string{}, []string{"pg_backend_pid()"}
	for _, c := range claims {
		databases, spared = append(databases, strconv.FormatUint(parseUint(c.Database), 10)), append(spared, strconv.FormatUint(parseUint(c.Pid), 10))
	}
	for _, k := range p.sessions.snapshot() {
		if k != nil {
			spared = append(spared, k.pid())
		}
	}
	// The counter changes before and after, so that a task which loses its session can tell that we did it, and retry.
	p.sessions.evictions.Add(1)
	out, err := p.queryPooled(ctx, forMonitoring, `SELECT application_name, pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL), pg_get_userbyid(usesysid) role
		WHERE datid IN (`+strings.Join(databases, ", ")+`) AND pid NOT IN (`+strings.Join(spared, ", ")+`)
		AND (role = `+conf.QuoteLiteral(p.opt.ReplUser)+` OR role = `+conf.QuoteLiteral(p.ownRole())+` AND starts_with(application_name, 'pgquorum_'))`)
	if err != nil {
		return fmt.Errorf("terminate our sessions in a claimed database: %w", err)
	}
	p.sessions.evictions.Add(1)
	for _, r := range out[0] {
		p.opt.Log.Info("terminated a session of the cluster: its database is being dropped, renamed, moved or copied", "application_name", r[0])
	}
	return nil
}
