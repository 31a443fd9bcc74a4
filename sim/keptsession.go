// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"bytes"
	"encoding/binary"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// keptClient is a gateway client whose session survives a change of primary: the real pgsession.Session, against
// simulated servers.
type keptClient struct {
	e      *simGateway
	s      *pgsession.Session
	g      *gatewayClient // its connection to a server; nil: none
	to     *backend
	spares []*spare
	todo   []string // what is left of its transaction
	id     uint64   // of that
	next   []byte   // not sent yet
	resend []byte   // to be sent to another server
	waits  bool     // until next may be sent
}

// backend is a connection, as Postgres sees it.
type backend struct {
	p     *postgres
	state byte // of the transaction
}

// xactOutcomes records what became of the transactions of all kept clients, by id.
type xactOutcomes struct {
	begun map[uint64]bool // a server was asked to commit it
	acked map[uint64]bool
}

func (e *simGateway) addKeptClient() {
	t := &keptClient{e: e, s: pgsession.NewSession()}
	e.keptClients = append(e.keptClients, t)
	t.nextStatement()
}

// nextStatement sends the next statement. A transaction is one statement, or several that end with COMMIT or ROLLBACK.
func (t *keptClient) nextStatement() {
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
func (t *keptClient) push() {
	for t.next != nil && t.s.MustIntercept() { // the transaction may have been lost since the client sent the statement
		left, reply := t.s.Intercept(t.next)
		t.next = left
		if len(left) == 0 {
			t.next = nil
		}
		t.receive(reply)
	}
	switch {
	case t.next == nil && t.resend == nil, t.waits:
	case t.g == nil:
		t.g = t.e.accept(t.spareServers())
		t.g.kept = t
	case !t.g.connected: // onServerReady continues
	case t.resend != nil:
		b := t.resend
		t.resend = nil
		t.send(b)
	case !t.e.m.Serves(t.g.at, t.s.InTransaction()):
		t.waits = true
		t.e.after(t.e.us(500, 5000), func() { t.waits = false; t.push() })
	default:
		b := t.next
		t.s.Forward(b)
		t.next = nil
		t.send(b)
	}
}

// onServerReady is called when a server is connected. The session state is restored on it.
func (t *keptClient) onServerReady(p *postgres) {
	t.to = &backend{p: p, state: 'I'}
	switch steps, fails := t.s.RestoreSteps(); {
	case fails:
		t.to.state = 'E'
	case len(steps) > 0: // these clients change no settings, so it is a BEGIN
		t.to.state = 'T'
	}
	t.push()
}

func (t *keptClient) send(b []byte) {
	g, to, id := t.g, t.to, t.id
	g.transactions++
	t.e.timeOutSession(g, to.p, g.transactions)
	t.reportOpenTransactions()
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
					t.e.closeClient(g)
				default:
					t.receive(t.s.TrackBackend(append(message('C', "\x00"), message('Z', string(to.state))...)))
					t.reportOpenTransactions()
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
func (t *keptClient) execute(to *backend, id uint64, text string, answer func(bool)) {
	word, _, _ := strings.Cut(text, " ")
	was := to.state
	switch word {
	case "begin":
		to.state = 'T'
	case "commit", "rollback":
		to.state = 'I'
	}
	if (word == "commit" && was == 'T') || (word == "insert" && was == 'I') {
		if t.e.outcomes.begun[id] {
			t.e.w.check.fail("16.12", "transaction %d is sent to a second server", id)
		}
		t.e.outcomes.begun[id] = true
		if !to.p.commit(id, func(acked bool) {
			t.e.outcomes.acked[id] = acked
			answer(acked)
		}) {
			answer(false)
		}
		return
	}
	answer(true)
}

// onServerLost is called when the server has ended, or the gateway gives it up.
func (t *keptClient) onServerLost() {
	stopped := t.to != nil && t.to.p.stop
	if stopped {
		t.s.TrackBackend(message('E', "VFATAL\x00C57P01\x00\x00"))
	}
	t.g, t.to = nil, nil
	v := t.s.ServerLost()
	if !stopped && bytes.Contains(v.Again, []byte("insert")) {
		t.e.w.check.fail("16.17", "transaction %d is sent again, and may have crashed its server", t.id)
	}
	t.resend = v.Again
	if v.Over != "" {
		t.e.w.check.fail("16.13", "a session ends that could stay: %s", v.Over)
	}
	t.reportOpenTransactions()
	t.receive(v.Tell)
	t.push()
}

// receive parses what the client receives. The client believes it, so it has to match what really happened.
func (t *keptClient) receive(b []byte) {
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
			t.checkAnswer(code, m[5])
		}
	}
}

func (t *keptClient) checkAnswer(code string, state byte) {
	statement := t.todo[0]
	t.todo = t.todo[1:]
	ends := statement == "commit" || (strings.HasPrefix(statement, "insert") && state == 'I')
	switch {
	case code == "" && ends && !t.e.outcomes.acked[t.id]:
		t.e.w.check.fail("16.12", "transaction %d is called committed, and nobody has committed it", t.id)
	case (code == "40001" || code == "57P02") && t.e.outcomes.begun[t.id]:
		t.e.w.check.fail("16.12", "transaction %d is called rolled back, and may be committed", t.id)
	case code != "" && state != 'I':
		t.todo = []string{"rollback"}
	case code != "":
		t.todo = nil
	case ends:
		t.e.acked = t.e.w.now
	}
	t.e.after(t.e.us(2000, 60_000), t.nextStatement)
}

// reportOpenTransactions tells the nodes how many transactions are open (PROTOCOL 10.1.c).
func (t *keptClient) reportOpenTransactions() {
	var n agent.OpenTransactions
	for _, o := range t.e.keptClients {
		if o.s.InTransaction() {
			n.Transactions++
		}
		if len(o.spareServers()) == 0 {
			n.Unprepared++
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
					k.to.step(n)
				}
			})
		}
	}
}
