// SPDX-License-Identifier: Apache-2.0

package facts

import "fmt"

// falsified is the panic value of a statement that does not hold.
type falsified struct{ text string }

func (e falsified) Error() string { return e.text }

// stage adds assertions and common steps to a World.
type stage struct{ World }

func (s *stage) fail(format string, args ...any) {
	panic(falsified{fmt.Sprintf(format, args...)})
}

func (s *stage) until(what string, ok func() bool) {
	if !s.Until(ok) {
		s.fail("timed out waiting: %s", what)
	}
}

func (s *stage) stays(what string, ok func() bool) {
	if !s.Stays(ok) {
		s.fail("no longer true: %s", what)
	}
}

func (s *stage) must(ok bool, format string, args ...any) {
	if !ok {
		s.fail(format, args...)
	}
}

// follow makes a standby of a server that streams under its name.
func (s *stage) follow(up Server, name string, list ...string) Server {
	b := up.Backup(name, name, list...)
	b.Order(up, name)
	b.StartStandby()
	s.streams(up, name)
	return b
}

func (s *stage) streams(up Server, app string) {
	s.until(app+" streams", func() bool { return up.Sender(app) != "" })
}

// catchUp waits until a standby holds and has replayed all WAL of its upstream.
func (s *stage) catchUp(up, b Server) {
	end := up.Position()
	s.until("the standby has everything", func() bool { return b.Replayed() >= end.LSN })
}

// holds waits until a standby holds all WAL of its upstream on disk, replayed or not.
func (s *stage) holds(up, b Server) {
	end := up.Position()
	s.until("the standby holds everything", func() bool { return b.Received().LSN >= end.LSN })
}

func (s *stage) promote(b Server) {
	b.Promote()
	s.promoted(b)
}

func (s *stage) promoted(b Server) {
	s.until("the promotion ends", func() bool { return !b.Recovering() })
}

func (s *stage) acked(tx Tx, what string) {
	s.until(what+" is acknowledged", tx.Acked)
}

func (s *stage) waits(tx Tx, what string) {
	s.stays(what+" waits", func() bool { return !tx.Acked() && !tx.Failed() })
}

// write commits, and waits for the acknowledgement.
func (s *stage) write(p Server) Tx {
	tx := p.Commit()
	s.acked(tx, "a commit")
	return tx
}
