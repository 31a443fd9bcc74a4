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

	"github.com/pgquorum/pgquorum/internal/pgctl/home"
	"github.com/pgquorum/pgquorum/pgctl/conf"
)

// Our sessions use database postgres if they can, else template1, else a user database.
const (
	mainDB     = home.Main
	templateDB = home.Template
)

const (
	// surveyEvery is how often we look for claims while our sessions are in database postgres and nobody has made one.
	surveyEvery = 500 * time.Millisecond
	// moveLimit bounds the logins in another database, well within the 5 s for which a claim waits.
	moveLimit = 2 * time.Second
	// goneAfter is when database postgres counts as gone for good. A restore drops it and creates it again at once.
	goneAfter = 3 * time.Second
)

// homes tracks which databases our sessions can use. They must leave one that is claimed, that is, about to be dropped,
// renamed, moved or copied (PROTOCOL 12.6). Package home decides.
type homes struct {
	mu       sync.Mutex
	known    []string      // where logins go, the best first
	moved    chan struct{} // closed when a survey changes the first of them
	away     bool          // the last survey has not found database postgres free
	absent   bool          // it was dropped, renamed or closed
	shutOut  bool          // no database was free, and some were claimed
	mainSeen time.Time     // when a survey has last found it

	surveying sync.Mutex // held during a survey; guards the rest
	next      time.Time
	claims    []home.Claim // of the last survey
	saved     []string     // what the file holds
}

// choices returns the databases that a login tries, in order. The channel is closed when it should start over.
func (h *homes) choices() ([]string, <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.moved == nil {
		h.moved = make(chan struct{})
	}
	return home.Choices(h.known), h.moved
}

// passOver makes logins try a database last, until the next survey. err is why the last login failed.
func (h *homes) passOver(db string, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.known = append(slices.DeleteFunc(home.Choices(h.known), func(name string) bool { return name == db }), db)
	h.absent = h.absent || db == mainDB && databaseGone(err)
}

func (h *homes) take(s home.Survey) {
	h.mu.Lock()
	defer h.mu.Unlock()
	names := s.Names()
	if h.moved != nil && home.Choices(names)[0] != home.Choices(h.known)[0] {
		close(h.moved)
		h.moved = nil
	}
	best, free := s.Best()
	h.known, h.away, h.shutOut = names, best.Name != mainDB, !free && len(s.Claims) > 0
	if h.absent = !slices.Contains(names, mainDB); !h.absent {
		h.mainSeen = time.Now()
	}
}

func (h *homes) isAway() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.away
}

// mayWait reports whether our logins may be blocked by a claim, because there is no other database to use.
func (h *homes) mayWait() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.absent || h.shutOut
}

// mainGone reports whether database postgres is gone or closed, and not just being recreated.
func (h *homes) mainGone() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.absent && time.Since(h.mainSeen) > goneAfter
}

// advice explains what the cluster cannot do while neither postgres nor template1 exists.
func (h *homes) advice() []string {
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
func (h *homes) load(path string) {
	if text, _ := os.ReadFile(path); len(text) > 0 {
		h.saved = strings.Split(string(text), "\x00")
		h.known = append([]string{mainDB, templateDB}, h.saved...)
	}
}

// homesFile lists some user databases. If postgres and template1 are both gone, a start has no other way to find one.
func (p *Postgres) homesFile() string { return p.stateFile("databases") }

func (p *Postgres) saveHomes(s home.Survey) error {
	names := home.Users(s.Names())
	if slices.Equal(names, p.homes.saved) {
		return nil
	}
	p.homes.saved = names // on a full disk, do not try again and again
	return p.writer.save(p.homesFile(), []byte(strings.Join(names, "\x00")))
}

// tendSessions starts a survey of the databases if one is due. It does not wait: a slow login must not make Postgres
// seem unresponsive.
func (p *Postgres) tendSessions(ctx context.Context) {
	h := &p.homes
	if !h.surveying.TryLock() {
		return
	}
	srv, started, stopRequested := p.supervisor.state()
	kept := p.sessions.snapshot()
	up := started && !stopRequested && kept[forLooking] != nil && !kept[forLooking].ended.Load()
	if !up || time.Now().Before(h.next) && len(h.claims) == 0 && !h.isAway() {
		h.surveying.Unlock()
		return
	}
	h.next = time.Now().Add(surveyEvery)
	go func() {
		defer h.surveying.Unlock()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*connectTimeout)
		defer cancel()
		if err := p.giveWay(ctx, srv, kept); err != nil {
			p.opt.Log.Debug("our sessions stay where they are", "err", err)
		}
	}()
}

// giveWay moves the pooled sessions to the best database, and terminates the cluster's sessions in claimed databases.
func (p *Postgres) giveWay(ctx context.Context, srv *server, kept [keptCount]*session) error {
	out, err := kept[forLooking].query(ctx, home.SQL)
	if err != nil {
		return fmt.Errorf("survey the databases: %w", err)
	}
	s, ok := home.Read(out)
	if !ok {
		return fmt.Errorf("survey the databases: %d results", len(out))
	}
	lasting := s.Lasting(p.homes.claims)
	p.homes.claims = s.Claims
	p.homes.take(s)

	// A restore may just have changed our role. Only a session that is open already can put it back.
	var barred error
	if !s.Standby && s.InTheWay(kept[forLooking].pid(), s.Claims) {
		_, barred = p.putRolesBack(ctx, kept[forLooking])
	}
	moved := p.moveKept(ctx, srv, s, kept)
	if strings.HasPrefix(sqlState(moved), classAuthorization) {
		barred = moved
	}
	ended := p.endInTheWay(ctx, lasting)
	for as, k := range kept {
		if k != nil && barred == nil && s.InTheWay(k.pid(), lasting) { // if it is still kept, no other database has let us in
			p.replaceKept(srv, keptAs(as), k, nil)
		}
	}
	return errors.Join(barred, moved, ended, p.saveHomes(s))
}

// classAuthorization is the SQLSTATE class of a login that is refused for its role or password.
const classAuthorization = "28"

// moveKept opens each pooled session in the best database before it closes the old one. It also reopens those that were
// terminated, as by replay of DROP DATABASE: later there may be no connection slot left.
func (p *Postgres) moveKept(ctx context.Context, srv *server, s home.Survey, kept [keptCount]*session) error {
	best, ok := s.Best()
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, moveLimit)
	defer cancel()
	for i, old := range kept {
		as := keptAs(i)
		if old == nil && as != forActing || old != nil && s.Sessions[old.pid()] == best.OID {
			continue
		}
		made, err := p.login(ctx, best.Name, p.params(as.name(), as.settings()), nil)
		if err != nil {
			return err
		}
		if p.replaceKept(srv, as, old, made) && as == forLooking {
			p.opt.Log.Info("our sessions have moved to another database", "name", best.Name)
		}
	}
	return nil
}

// replaceKept pools made, which may be nil, in place of old. If old is no longer pooled, or the server is stopping, it
// closes made.
func (p *Postgres) replaceKept(srv *server, as keptAs, old, made *session) (replaced bool) {
	unused := made
	p.supervisor.whileServing(srv, func() { replaced, unused = p.sessions.compareAndSwap(as, old, made) })
	if unused != nil {
		unused.close()
	}
	return replaced
}

// endInTheWay terminates the cluster's other sessions in claimed databases: our own that run a task there, and those of
// other nodes (pg_rewind and slot sync workers). A person who is logged in as our local role is spared.
func (p *Postgres) endInTheWay(ctx context.Context, claims []home.Claim) error {
	if len(claims) == 0 {
		return nil
	}
	databases, spared := []string{}, []string{"pg_backend_pid()"}
	for _, c := range claims {
		databases, spared = append(databases, strconv.FormatUint(number(c.Database), 10)), append(spared, strconv.FormatUint(number(c.Pid), 10))
	}
	for _, k := range p.sessions.snapshot() {
		if k != nil {
			spared = append(spared, k.pid())
		}
	}
	p.sessions.evictions.Add(1)
	out, err := p.ask(ctx, forLooking, `SELECT application_name, pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL), pg_get_userbyid(usesysid) role
		WHERE datid IN (`+strings.Join(databases, ", ")+`) AND pid NOT IN (`+strings.Join(spared, ", ")+`)
		AND (role = `+conf.SQLText(p.opt.ReplUser)+` OR role = '`+conf.LocalRole+`' AND (starts_with(application_name, 'pgquorum_') OR application_name = 'vacuumdb'))`)
	if err != nil {
		return fmt.Errorf("end our sessions in a claimed database: %w", err)
	}
	p.sessions.evictions.Add(1)
	for _, r := range out[0] {
		p.opt.Log.Info("a session of the cluster is ended: its database is being dropped, renamed, moved or copied", "application_name", r[0])
	}
	return nil
}
