// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"bytes"
	"encoding/binary"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/internal/gateway/pgsession"
)

// tenant is a client of a gateway whose session stays when the primary changes: the real pgsession.Session, in a world of simulated servers.
type tenant struct {
	e     *entry
	s     *pgsession.Session
	g     *guest // its connection to a server; nil: none
	to    *server
	todo  []string // what is left of its transaction
	id    uint64   // of that
	next  []byte   // not sent yet
	again []byte   // to be sent to another server
	waits bool     // until next may be sent
}

// server is a connection, as Postgres sees it.
type server struct {
	p     *postgres
	state byte // of the transaction
}

// fates is what became of the transactions of all tenants, by id.
type fates struct {
	begun map[uint64]bool // a server was asked to commit it
	acked map[uint64]bool
}

func (e *entry) rent() {
	t := &tenant{e: e, s: pgsession.NewSession()}
	e.tenants = append(e.tenants, t)
	t.run()
}

// run says the next statement. A transaction is one statement, or several that end with COMMIT or ROLLBACK.
func (t *tenant) run() {
	if len(t.todo) == 0 {
		t.id = t.e.w.nextUID()
		t.e.w.check.tried++
		id := strconv.FormatUint(t.id, 10)
		switch t.e.rng.IntN(6) {
		case 0, 1:
			t.todo = []string{"insert " + id}
		case 2:
			t.todo = []string{"begin", "insert " + id, "rollback"}
		default:
			t.todo = []string{"begin", "insert " + id, "commit"}
		}
	}
	t.next = message('Q', t.todo[0]+"\x00")
	t.push()
}

func message(kind byte, body string) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{kind}, uint32(len(body)+4)), body...)
}

// push sends what waits, if it may be sent (PROTOCOL 16.11).
func (t *tenant) push() {
	for t.next != nil && t.s.Mute() { // the transaction may have been lost since the client spoke
		left, tell := t.s.Answer(t.next)
		if t.next = left; len(left) == 0 {
			t.next = nil
		}
		t.told(tell)
	}
	switch {
	case t.next == nil && t.again == nil, t.waits:
	case t.g == nil:
		t.g = t.e.call()
		t.g.tenant = t
	case !t.g.spoke: // served is called
	case t.again != nil:
		b := t.again
		t.again = nil
		t.send(b)
	case !t.e.m.Serves(t.g.at, t.s.InTransaction()):
		t.waits = true
		t.e.after(t.e.us(500, 5000), func() { t.waits = false; t.push() })
	default:
		b := t.next
		t.s.Send(b)
		t.next = nil
		t.send(b)
	}
}

// served is called when there is a server. It is made like the last one.
func (t *tenant) served(p *postgres) {
	t.to = &server{p: p, state: 'I'}
	switch steps, fails := t.s.Restore(); {
	case fails:
		t.to.state = 'E'
	case len(steps) > 0: // these clients change no settings, so it is a BEGIN
		t.to.state = 'T'
	}
	t.push()
}

func (t *tenant) send(b []byte) {
	g, to, id := t.g, t.to, t.id
	g.said++
	t.e.giveUp(g, to.p, g.said)
	t.count()
	text := strings.TrimSuffix(string(b[5:]), "\x00")
	to.p.l.after(byPostgres, t.e.us(50, 500), func() { // whether the gateway still listens or not
		if !to.p.dead && !to.p.rw {
			t.e.w.check.fail("16.4", "a kept client speaks to %s, which is a standby", to.p.l.n.name)
		}
		answer := func(ok bool) {
			t.e.after(t.e.us(50, 500), func() {
				switch {
				case t.g != g:
				case !ok:
					t.e.leave(g)
				default:
					t.told(t.s.Hear(append(message('C', "\x00"), message('Z', string(to.state))...)))
					t.count()
				}
			})
		}
		if to.p.dead || !to.p.gate {
			answer(false)
			return
		}
		t.execute(to, id, text, answer)
	})
}

// execute is what a server does with a statement.
func (t *tenant) execute(to *server, id uint64, text string, answer func(bool)) {
	word, _, _ := strings.Cut(text, " ")
	was := to.state
	switch word {
	case "begin":
		to.state = 'T'
	case "commit", "rollback":
		to.state = 'I'
	}
	if word == "commit" && was == 'T' || word == "insert" && was == 'I' {
		if t.e.fates.begun[id] {
			t.e.w.check.fail("16.12", "transaction %d is sent to a second server", id)
		}
		t.e.fates.begun[id] = true
		if !to.p.commit(id, func(acked bool) {
			t.e.fates.acked[id] = acked
			answer(acked)
		}) {
			answer(false)
		}
		return
	}
	answer(true)
}

// ended is called when the server has ended, or the gateway gives it up.
func (t *tenant) ended() {
	stopped := t.to != nil && t.to.p.stop
	if stopped {
		t.s.Hear(message('E', "VFATAL\x00C57P01\x00\x00"))
	}
	t.g, t.to = nil, nil
	v := t.s.End()
	if !stopped && bytes.Contains(v.Again, []byte("insert")) {
		t.e.w.check.fail("16.17", "transaction %d is sent again, and may have crashed its server", t.id)
	}
	t.again = v.Again
	if v.Over != "" {
		t.e.w.check.fail("16.13", "a session ends that could stay: %s", v.Over)
	}
	t.count()
	t.told(v.Tell)
	t.push()
}

// told is what the client hears. It believes it, and so the truth has to be the same.
func (t *tenant) told(b []byte) {
	code := ""
	for len(b) > 0 {
		n := int(binary.BigEndian.Uint32(b[1:])) + 1
		m := b[:n]
		b = b[n:]
		for _, c := range []string{"40001", "57P02", "08007"} {
			if m[0] == 'E' && bytes.Contains(m, []byte("C"+c+"\x00")) {
				code = c
			}
		}
		if m[0] == 'Z' {
			t.answered(code, m[5])
		}
	}
}

func (t *tenant) answered(code string, state byte) {
	said := t.todo[0]
	t.todo = t.todo[1:]
	ends := said == "commit" || strings.HasPrefix(said, "insert") && state == 'I'
	switch {
	case code == "" && ends && !t.e.fates.acked[t.id]:
		t.e.w.check.fail("16.12", "transaction %d is called committed, and nobody has committed it", t.id)
	case (code == "40001" || code == "57P02") && t.e.fates.begun[t.id]:
		t.e.w.check.fail("16.12", "transaction %d is called rolled back, and may be committed", t.id)
	case code != "" && state != 'I':
		t.todo = []string{"rollback"}
	case code != "":
		t.todo = nil
	case ends:
		t.e.acked = t.e.w.now
	}
	t.e.after(t.e.us(2000, 60_000), t.run)
}

// count tells the nodes how many transactions are open (PROTOCOL 10.1.c).
func (t *tenant) count() {
	n := 0
	for _, o := range t.e.tenants {
		if o.s.InTransaction() {
			n++
		}
	}
	if n == t.e.open {
		return
	}
	t.e.open = n
	for _, k := range t.e.links {
		if k != nil {
			k.to.after(byAgent, t.e.us(50, 500), func() {
				if k.to.m != nil {
					k.to.step(agent.Open{Transactions: n})
				}
			})
		}
	}
}
