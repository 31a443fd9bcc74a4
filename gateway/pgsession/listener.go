// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A "listener" is a session with LISTEN. Notifications are not in the WAL, so it can move only if none was sent between its
// last "inspection" on the old primary, the gateway's query for its state, and its LISTEN on the next one. Postgres delivers
// the earlier ones before it answers that query. Every transaction that notifies has an XID, so the snapshots of both moments
// show all that might have. Each must have been rolled back, or be one of pgquorum's own (PROTOCOL 16.20).

// maxEnded is how many transactions may have ended meanwhile. Their XIDs fit into one line of a link to a node.
const maxEnded = 512

var errMissedNotifications = errors.New("it used LISTEN, and may have missed notifications")

// listenerMove is what lets a listener move to the next primary without missing a notification.
type listenerMove struct {
	channels []string // quoted
	snapshot string   // empty: the session has sent something since, so it cannot move
}

// Listens reports whether the session may listen, and holds nothing that a switchover cannot move.
func (s *Session) Listens() bool { return s.holdsOnlyMovable(pinListen) }

// MovesListener reports whether the session listens, and is to be resumed before anybody writes.
func (s *Session) MovesListener() bool { return s.listener.snapshot != "" && s.Listens() }

// CheckListener fails if the restored session listens, and may have missed a notification. areOwn reports whether the
// server's node has committed all of these transactions itself.
func (s *Session) CheckListener(b *Server, areOwn func(xids []uint64) bool) error {
	if !s.MovesListener() {
		return nil
	}
	x, err := runOwn(b, encodeOwn("SELECT pg_catalog.pg_current_snapshot()", nil, nil), ownReadies)
	if err != nil {
		return err
	}
	if len(x.rows) != 1 || len(x.rows[0]) != 1 {
		return errMissedNotifications
	}
	ended, known := endedBetween(s.listener.snapshot, x.rows[0][0])
	if !known {
		return errMissedNotifications
	}
	committed, err := withoutAborted(b, ended)
	if err == nil && len(committed) > 0 && !areOwn(committed) {
		return errMissedNotifications
	}
	return err
}

// withoutAborted returns those of the transactions that the server does not know as rolled back.
func withoutAborted(b *Server, xids []uint64) ([]uint64, error) {
	if len(xids) == 0 {
		return nil, nil
	}
	list := strings.ReplaceAll(strings.Trim(fmt.Sprint(xids), "[]"), " ", ",")
	x, err := runOwn(b, encodeOwn("SELECT x, pg_catalog.pg_xact_status(x) FROM pg_catalog.unnest('{"+list+"}'::pg_catalog.xid8[]) x", nil, nil), ownReadies)
	return slices.DeleteFunc(xids, func(xid uint64) bool {
		aborted := []string{strconv.FormatUint(xid, 10), "aborted"}
		return slices.ContainsFunc(x.rows, func(r []string) bool { return slices.Equal(r, aborted) })
	}), err
}

// xidSnapshot is a value of type pg_snapshot.
type xidSnapshot struct {
	xmax    uint64   // no transaction from here on has ended
	running []uint64 // nor have these
}

func parseSnapshot(text string) (s xidSnapshot, ok bool) {
	fields := strings.Split(text, ":") // xmin, xmax and the list
	if len(fields) != 3 {
		return s, false
	}
	var xids []uint64
	for number := range strings.SplitSeq(strings.TrimSuffix(fields[1]+","+fields[2], ","), ",") {
		xid, err := strconv.ParseUint(number, 10, 64)
		if err != nil {
			return s, false
		}
		xids = append(xids, xid)
	}
	return xidSnapshot{xmax: xids[0], running: xids[1:]}, true
}

// endedBetween returns the transactions that have ended after one snapshot and before a later one. known is false if they
// are too many, or if the later server lacks some that had ended before.
func endedBetween(earlier, later string) (ended []uint64, known bool) {
	from, ok1 := parseSnapshot(earlier)
	to, ok2 := parseSnapshot(later)
	if !ok1 || !ok2 || to.xmax < from.xmax || to.xmax-from.xmax > maxEnded {
		return nil, false
	}
	ended = from.running
	for xid := from.xmax; xid < to.xmax; xid++ {
		ended = append(ended, xid)
	}
	ended = slices.DeleteFunc(ended, func(xid uint64) bool { return slices.Contains(to.running, xid) })
	return ended, len(ended) <= maxEnded
}
