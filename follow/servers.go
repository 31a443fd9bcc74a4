// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/replication/discarded"
	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A standby cluster usually follows a list of running servers, which may be managed by pgquorum, by Patroni or by hand.
// This file asks each of them for its timeline and end of WAL over a replication connection, clones or rewinds from the
// chosen one, and keeps this node's replication slot there. The slot is all that is created on the source.
//
// Postgres streams by itself. Only with a delay does a receiver of our own fill the spool, where WAL waits until it is
// old enough. The methods that take the index of a server are mostly those of the interface source, and documented
// there.

const (
	askTimeout    = 3 * time.Second
	slotsInterval = 10 * time.Second
	surveyTimeout = 5 * time.Minute
)

// servers is a source of one or several Postgres servers, of which one is the primary.
type servers struct {
	opt   Options
	url   pgremote.URL
	hosts []server

	receiver *receiver // nil: there is no delay
}

type server struct {
	pgremote.Host
	session *pgremote.Session // a replication connection; nil: none
	known   pgremote.Identity // its last successful answer
	cleared bool              // it is known to lack our slot
	silent  bool              // its last answer did not come in time

	slotsDue time.Time     // when to list its slots again; in the future only if ours was in use
	oldest   pgremote.Slot // holds the most WAL there; of any node, since one that is down cannot report its own
}

func newServers(opt Options, u pgremote.URL) *servers {
	s := &servers{opt: opt, url: u}
	for _, h := range u.Hosts {
		s.hosts = append(s.hosts, server{Host: h})
	}
	return s
}

func (s *servers) String() string { return s.url.String() }

func (s *servers) close() {
	s.receiver.stop()
	s.receiver = nil
	for i := range s.hosts {
		s.hosts[i].disconnect()
	}
}

func (h *server) disconnect() {
	if h.session != nil {
		h.session.Close()
		h.session, h.slotsDue = nil, time.Time{}
	}
}

// renewSession makes the next question to server i use a new connection. Its address may be that of a gateway or a load balancer:
//
//  1. Our session opens while the address leads to one server, and creates our slot there.
//  2. The address begins to lead to another server, but the open session stays where it is.
//  3. Each new WAL receiver arrives at that other server, and fails because it has no such slot.
func (s *servers) renewSession(i int) { s.hosts[i].disconnect() }

func (s *servers) ask(ctx context.Context, _ bool) []answer {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	all := make([]answer, len(s.hosts))
	var asking sync.WaitGroup
	for i := range s.hosts {
		asking.Go(func() {
			h := &s.hosts[i]
			before := h.known.End
			err := s.identify(ctx, h)
			if !errors.Is(ctx.Err(), context.Canceled) {
				h.silent = err != nil && ctx.Err() != nil
			}
			all[i] = answer{name: h.String(), Identity: h.known, err: err, idle: h.known.End == before}
		})
	}
	asking.Wait()
	return all
}

func (s *servers) identify(ctx context.Context, h *server) (err error) {
	reused := h.session != nil
	if !reused {
		if h.session, err = s.url.Replicate(ctx, h.Host); err != nil {
			return err
		}
	}
	id, err := h.session.Identify(ctx, h.known)
	if err == nil {
		h.known = id
		return nil
	}
	h.disconnect()
	if reused { // the server may have restarted
		return s.identify(ctx, h)
	}
	return fmt.Errorf("%s %w (%w)", h, pgremote.ErrDown, err)
}

// survey is check without a replication connection, which wal_level=minimal and older versions do not allow.
func (s *servers) survey(ctx context.Context, h pgremote.Host) (pgremote.Survey, error) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	v, err := s.url.Survey(ctx, h)
	if err != nil {
		return v, err
	}
	here, err := s.opt.Postgres.SurveyImage(ctx, v)
	if err != nil {
		return v, err
	}
	if obstacles := v.Obstacles(here); len(obstacles) > 0 {
		return v, fmt.Errorf("%s cannot be followed: %s", h, strings.Join(obstacles, ". Also, "))
	}
	return v, nil
}

func (s *servers) check(ctx context.Context, i int) error {
	v, err := s.survey(ctx, s.hosts[i].Host)
	if err != nil {
		return err
	}
	// The copy has only the source's roles, so our own sessions log in as one of those.
	return s.opt.Postgres.BorrowRole(v.Superuser)
}

func (s *servers) clone(ctx context.Context, i int, system cluster.SystemID, fork cluster.LSN, progress func(done, total int64)) error {
	if _, err := s.supply(ctx, i, 0, nil); err != nil {
		return err
	}
	from := s.external(i, fork)
	err := s.opt.Postgres.Clone(ctx, from, system, progress)
	if err != nil && ctx.Err() == nil && strings.Contains(err.Error(), "replication slot") { // Patroni has dropped it during the checkpoint
		from.External.Slot = ""
		err = s.opt.Postgres.Clone(ctx, from, system, progress)
	}
	return err
}

// external describes server i for a clone or a rewind. fork is the LSN from which the old copy has WAL that the source
// lacks, and whose commits may have been acknowledged.
func (s *servers) external(i int, fork cluster.LSN) pgctl.Source {
	h := s.hosts[i].Host
	return pgctl.Source{
		Host: h.String(), External: &pgctl.ExternalSource{Options: s.url.Login(h), Slot: s.opt.Slot}, Fork: discarded.Fork{LSN: fork, Acked: true},
	}
}

// rewind takes the stopped copy back to a fork of server i, a primary.
func (s *servers) rewind(ctx context.Context, i int, fork cluster.LSN) error {
	h := s.hosts[i]
	asking, cancel := context.WithTimeout(ctx, configTimeout)
	defer cancel()
	if !s.url.CanRewind(asking, h.Host, h.known.End.Timeline) {
		return errors.New("the role lacks the grants for pg_rewind, or the source has no checkpoint on its timeline yet")
	}
	if _, err := s.supply(ctx, i, 0, nil); err != nil {
		return err
	}
	return s.opt.Postgres.Rewind(ctx, s.external(i, fork), pgctl.RewindTarget{SystemID: h.known.System, Timeline: h.known.End.Timeline})
}

func (s *servers) config(ctx context.Context, i int, _ bool) (sourceConfig, error) {
	c, err := s.url.Config(ctx, s.hosts[i].Host)
	if err != nil || !c.PGQuorum || c.Store != nil || !s.hosts[i].known.Standby {
		return configOfServer(c), err
	}
	// A node that has missed its cluster's demotion has no store, and may have missed a change of the configuration too.
	for j, h := range s.hosts {
		if j == i || h.silent || h.known.System != s.hosts[i].known.System {
			continue
		}
		if other, err := s.url.Config(ctx, h.Host); err == nil && other.Store != nil {
			return configOfServer(other), nil
		}
	}
	return configOfServer(c), nil
}

// supply keeps our slot on server i, and on no other, where it would retain WAL for ever.
func (s *servers) supply(ctx context.Context, i int, _ cluster.LSN, into *spool) (supply, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	h := &s.hosts[i]
	if h.session == nil {
		return supply{}, fmt.Errorf("%s %w", h, pgremote.ErrDown)
	}
	if err := s.ensureSlot(ctx, h); err != nil {
		return supply{}, fmt.Errorf("create a replication slot on %s: %w", h, err)
	}
	// The slots on the other standbys are dropped only when this server can be relied on to keep our WAL.
	settled := !h.known.Standby || time.Now().Before(h.slotsDue) // a primary, or our slot is in use
	for j := range s.hosts {
		if other := &s.hosts[j]; other.known.Standby && other.session != nil && !other.cleared && j != i && settled {
			other.cleared = other.session.DropSlot(ctx, s.opt.Slot) == nil
		}
	}
	if into != nil {
		return s.receive(i, into)
	}
	s.receiver.stop()
	s.receiver = nil
	options := append(s.url.Options(h.Host), [2]string{"application_name", s.opt.Slot}, [2]string{"connect_timeout", "5"})
	return supply{ConnInfo: pgremote.ConnInfo(options), Password: pgctl.Secret(s.url.Password()), Slot: s.opt.Slot, oldest: h.oldest}, nil
}

// receive keeps a receiver running on server i.
func (s *servers) receive(i int, into *spool) (supply, error) {
	h, r := &s.hosts[i], s.receiver
	given := supply{oldest: h.oldest}
	switch {
	case r == nil:
	case r.ended():
		given.failure = r.err
	case r.server == i && r.timeline == h.known.End.Timeline:
		given.flows = r.streams.Load()
		return given, nil
	}
	r.stop()
	if err := into.follow(h.known.End.Timeline, h.known.History); err != nil {
		return given, err
	}
	s.receiver = startReceiver(s, i, into)
	return given, nil
}

// ensureSlot looks often while our slot is unused, because Patroni drops such a slot.
func (s *servers) ensureSlot(ctx context.Context, h *server) error {
	h.cleared = false
	if time.Now().Before(h.slotsDue) {
		return nil
	}
	slots, _ := s.url.Slots(ctx, h.Host) // without the list, creating ours shows whether it exists
	h.oldest = pgremote.Slot{}
	for _, slot := range slots {
		if slot.From != 0 && (h.oldest.From == 0 || slot.From < h.oldest.From) {
			h.oldest = slot
		}
	}
	i := slices.IndexFunc(slots, func(slot pgremote.Slot) bool { return slot.Name == s.opt.Slot })
	switch {
	case i < 0:
		return h.session.CreateSlot(ctx, s.opt.Slot)
	case slots[i].Active:
		h.slotsDue = time.Now().Add(slotsInterval)
	case slots[i].From == 0: // max_slot_wal_keep_size has invalidated it for good
		return errors.Join(h.session.DropSlot(ctx, s.opt.Slot), h.session.CreateSlot(ctx, s.opt.Slot))
	}
	return nil
}

// hasRemoved reports whether server i is known to lack the WAL at a position.
func (s *servers) hasRemoved(ctx context.Context, i int, at cluster.LSN) bool {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	h := s.hosts[i]
	return s.url.HasRemoved(ctx, h.Host, cluster.Position{Timeline: wal.TimelineAt(h.known.End.Timeline, h.known.History, at), LSN: at})
}

// dropSlot drops our slot on every server, and returns an error unless all have confirmed that.
func (s *servers) dropSlot(ctx context.Context) error {
	defer s.close()
	var problems []error
	for i, a := range s.ask(ctx, true) {
		if a.err == nil {
			limited, cancel := context.WithTimeout(ctx, askTimeout)
			a.err = s.hosts[i].session.DropSlot(limited, s.opt.Slot)
			cancel()
		}
		problems = append(problems, a.err)
	}
	return errors.Join(problems...)
}
