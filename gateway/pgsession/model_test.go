// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

var seeds = flag.Int("seeds", 3000, "how many random clients TestModel plays")

// database is what survives its servers: how often each row is there.
type database map[string]int

// modelServer is a minimal model of a server. A row is inserted by its name.
type modelServer struct {
	db      database
	state   byte
	rows    []string // of the open transaction
	saved   []string // of these, those before its savepoint; nil: it has none
	setting string
	changed *string // by the open transaction
	named   map[string]string
	unnamed string
	portal  string
	skips   bool
}

func (p *modelServer) take(m message) (out []byte) {
	if p.skips && m.kind != 'S' {
		return nil
	}
	fail := func(code string) {
		out = append(out, encodeError("ERROR", code, "")...)
		if p.rows, p.changed = nil, nil; p.state != txIdle {
			p.state = txFailed
		}
	}
	switch m.kind {
	case 'Q':
		for part := range strings.SplitSeq(cString(m.body), ";") {
			code := p.run(strings.TrimSpace(part))
			if code != "" {
				fail(code)
				break
			}
			out = append(out, encode('C', []byte("\x00"))...)
		}
		return append(out, p.end()...)
	case 'P':
		name, rest := cutCString(m.body)
		if p.unnamed = cString(rest); name != "" {
			if _, there := p.named[name]; there {
				fail("42P05")
				p.skips = true
				return out
			}
			p.named[name] = cString(rest)
		}
		return encode('1', nil)
	case 'B':
		_, rest := cutCString(m.body)
		if p.portal = p.unnamed; cString(rest) != "" {
			p.portal = p.named[cString(rest)]
		}
		return encode('2', nil)
	case 'E':
		if code := p.run(p.portal); code != "" {
			fail(code)
			p.skips = true
			return out
		}
		return encode('C', []byte("\x00"))
	case 'D': // only that of a portal which is not there
		fail("34000")
		p.skips = true
		return out
	case 'S':
		p.skips = false
		return p.end()
	}
	return nil
}

// end is what ReadyForQuery stands for: what ran outside a transaction is committed.
func (p *modelServer) end() []byte {
	if p.state == txIdle {
		p.commit()
	}
	return encode('Z', []byte{p.state})
}

func (p *modelServer) commit() {
	for _, r := range p.rows {
		p.db[r]++
	}
	if p.changed != nil {
		p.setting = *p.changed
	}
	p.rows, p.changed = nil, nil
}

func (p *modelServer) run(sql string) (code string) {
	word, rest, _ := strings.Cut(strings.ToLower(sql), " ")
	switch {
	case word == "rollback" && rest == "", word == "commit" && p.state == txFailed:
		p.rows, p.changed, p.state, p.saved = nil, nil, txIdle, nil
	case word == "rollback" && p.saved != nil:
		p.rows, p.state = slices.Clone(p.saved), txOpen
	case p.state == txFailed:
		return "25P02"
	case word == "begin":
		p.state = txOpen
	case word == "savepoint":
		p.saved = append([]string{}, p.rows...)
	case word == "commit":
		p.commit()
		p.state, p.saved = txIdle, nil
	case word == "insert":
		p.rows = append(p.rows, rest)
	case word == "set":
		rest = strings.TrimPrefix(rest, "x = ")
		p.changed = &rest
	case word == "check": // the setting is as the client believes
		if now := p.setting; p.changed != nil && *p.changed != rest || p.changed == nil && now != rest {
			return "XX000"
		}
	default:
		return "42601"
	}
	return ""
}

// modelClient is a client that writes rows through a session whose servers die at random points.
type modelClient struct {
	rng      *rand.Rand
	s        *Session
	server   *modelServer
	db       database
	setting  string
	there    map[string]int // by row: 1 acknowledged, 0 rolled back, -1 in doubt
	rows     int
	deaths   int
	numEnded int // sessions that ended because their settings were unknown
}

// roundTrip sends messages and returns the answer as far as the last ReadyForQuery, and the first error in it.
func (p *modelClient) roundTrip(b []byte) (state byte, code string) {
	if p.server != nil && p.rng.IntN(6) == 0 { // while the client is idle
		p.server = nil
		p.deaths++
		if v := p.s.ServerLost(); v.Tell != nil || v.Again != nil || v.Over != "" {
			panic(fmt.Sprintf("a silent client gets %q %q", v.Tell, v.Over))
		}
	}
	var received []byte
	for p.s.MustIntercept() {
		var toClient []byte
		b, toClient = p.s.Intercept(b)
		if received = append(received, toClient...); len(b) == 0 {
			return outcome(received)
		}
	}
	dies := p.rng.IntN(4) == 0
	p.reconnect()
	for p.s.Forward(b); ; p.reconnect() {
		answer, alive := p.serve(b, dies)
		received = append(received, p.s.TrackBackend(answer)...)
		if alive {
			return outcome(received)
		}
		if p.server, dies = nil, false; p.rng.IntN(3) > 0 { // else it has crashed
			play(p.s, thenShutdown)
		}
		v := p.s.ServerLost()
		if v.Over != "" { // the client connects again
			if state, code := outcome(append(received, v.Tell...)); code != "08007" {
				panic(fmt.Sprintf("%s: the client gets %c %q", v.Over, state, code))
			}
			p.s, p.setting, p.numEnded = NewSession(), "", p.numEnded+1
			return txIdle, "08007"
		}
		received = append(received, v.Tell...)
		if b = v.Again; b == nil {
			return outcome(received)
		}
	}
}

// serve lets the server process messages. If it dies, it does so before or after any of them, and part of its response
// is lost.
func (p *modelClient) serve(b []byte, dies bool) (answer []byte, alive bool) {
	left := 1 << 30
	if dies {
		n := 0
		eachMessage(b, func(message) { n++ })
		left = p.rng.IntN(n + 1)
		p.deaths++
	}
	var responses [][]byte
	eachMessage(b, func(m message) {
		if left--; left >= 0 {
			eachMessage(p.server.take(m), func(m message) { responses = append(responses, m.all) })
		}
	})
	if dies {
		responses = responses[:p.rng.IntN(len(responses)+1)]
		if len(responses) > 0 && responses[len(responses)-1][0] == 'Z' {
			responses = responses[:len(responses)-1]
		}
	}
	for _, m := range responses {
		answer = append(answer, m...)
	}
	return answer, !dies
}

// reconnect restores the session on a new server.
func (p *modelClient) reconnect() {
	if p.server != nil {
		return
	}
	p.server = &modelServer{db: p.db, state: txIdle, named: map[string]string{}}
	steps, fails := p.s.RestoreSteps()
	for i, step := range steps {
		eachMessage(step, func(m message) {
			eachMessage(p.server.take(m), func(m message) {
				if m.kind == 'E' && (!fails || i < len(steps)-1) {
					panic("the next server refuses " + string(step))
				}
			})
		})
	}
}

func outcome(received []byte) (state byte, code string) {
	eachMessage(received, func(m message) {
		switch m.kind {
		case 'Z':
			state = m.body[0]
		case 'E':
			if code == "" {
				code = errorField(m.body, 'C')
			}
		}
	})
	return state, code
}

// exec sends statements in one of the ways that drivers do.
func (p *modelClient) exec(sql ...string) (byte, string) {
	var b []byte
	style := p.rng.IntN(4)
	if style == 3 && len(sql) == 1 && sql[0] != "commit" && sql[0] != "rollback" { // prepared in one step, and run in the next
		if state, code := p.roundTrip(append(parseMessage("P - "+sql[0]), parseMessage("S")...)); code != "" {
			return state, code
		}
		return p.roundTrip(slices.Concat(parseMessage("B -"), parseMessage("E"), parseMessage("S")))
	}
	for i, q := range sql {
		switch {
		case style == 0 && len(sql) == 1:
			return p.roundTrip(encodeQuery(q))
		case style == 1 && i == 0 && strings.HasPrefix(q, "check"): // with a name
			p.rows++
			name := fmt.Sprint("s", p.rows)
			b = append(b, parseMessage("P "+name+" "+q)...)
			b = append(b, parseMessage("B "+name)...)
		default:
			b = append(b, parseMessage("P - "+q)...)
			b = append(b, parseMessage("B -")...)
		}
		b = append(b, parseMessage("E")...)
	}
	return p.roundTrip(append(b, parseMessage("S")...))
}

func (p *modelClient) row() string { p.rows++; return fmt.Sprint("r", p.rows) }

// judge records what the client believes of rows after a response with this SQLSTATE.
func (p *modelClient) judge(code string, rows ...string) {
	for _, r := range rows {
		switch code {
		case "":
			p.there[r] = 1
		case "08007":
			p.there[r] = -1
		default:
			p.there[r] = 0
		}
	}
}

func (p *modelClient) transaction() error {
	var rows []string
	state, code := p.exec("begin")
	setting := p.setting
	for range p.rng.IntN(4) {
		if code != "" {
			break
		}
		if p.rng.IntN(3) == 0 {
			setting = p.row()
			state, code = p.exec("set x = " + setting)
			continue
		}
		rows = append(rows, p.row())
		state, code = p.exec("insert " + rows[len(rows)-1])
	}
	if code != "" && code != "40001" && code != "57P02" || code == "" && state != txOpen {
		return fmt.Errorf("a transaction returns %q, with status %c", code, state)
	}
	if code != "" || p.rng.IntN(3) == 0 {
		p.judge("40001", rows...)
		if state, code = p.exec("rollback"); state != txIdle {
			return fmt.Errorf("ROLLBACK returns %q, with transaction status %c", code, state)
		}
		return nil
	}
	switch p.rng.IntN(6) {
	case 0, 1: // the last statement, and COMMIT without waiting for the answer
		rows = append(rows, p.row())
		state, code = p.roundTrip(append(encodeQuery("insert "+rows[len(rows)-1]), encodeQuery("commit")...))
	case 2:
		if setting == p.setting {
			state, code = p.rollbackToSavepoint()
			break
		}
		fallthrough
	default:
		state, code = p.exec("commit")
	}
	if p.judge(code, rows...); state != txIdle {
		return fmt.Errorf("COMMIT returns %q, with transaction status %c", code, state)
	}
	if code == "" {
		p.setting = setting
	}
	if code == "08007" && setting != p.setting { // its session is over: an application would set it again
		for code != "" {
			_, code = p.exec("set x = " + setting)
		}
		p.setting = setting
	}
	return nil
}

// rollbackToSavepoint fails after a savepoint, rolls back to it, and pipelines a COMMIT.
func (p *modelClient) rollbackToSavepoint() (state byte, code string) {
	p.exec("savepoint a")
	p.exec("mistake")
	if p.rng.IntN(2) == 0 {
		state, code = p.exec("rollback to a", "commit")
	} else {
		state, code = p.roundTrip(append(encodeQuery("rollback to a"), encodeQuery("commit")...))
	}
	if state == txFailed { // the first one failed, so the other was left out
		state, _ = p.exec("rollback")
	}
	return state, code
}

func (p *modelClient) play() error {
	for range 12 {
		var err error
		switch p.rng.IntN(4) {
		case 0:
			r := p.row()
			_, code := p.exec("insert " + r)
			p.judge(code, r)
		case 1: // in one go
			a, b := p.row(), p.row()
			_, code := p.exec("insert "+a, "insert "+b)
			p.judge(code, a, b)
		case 2:
			if _, code := p.exec("check " + p.setting); code != "" && code != "08007" && code != "40001" && code != "57P02" {
				err = fmt.Errorf("the setting is not %q (%s)", p.setting, code)
			}
		default:
			err = p.transaction()
		}
		if err != nil {
			return err
		}
	}
	for r, want := range p.there {
		if got := p.db[r]; want >= 0 && got != want || got > 1 {
			return fmt.Errorf("row %s is there %d times, and the client believes %d", r, got, want)
		}
	}
	return nil
}

// TestModel: whenever servers die, no client believes in a commit that is not there, none is written twice, and
// settings stay.
func TestModel(t *testing.T) {
	deaths, numEnded := 0, 0
	for seed := range uint64(*seeds) {
		db := database{}
		p := &modelClient{rng: rand.New(rand.NewPCG(seed, 1)), s: NewSession(), db: db, there: map[string]int{}}
		if err := p.play(); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		deaths, numEnded = deaths+p.deaths, numEnded+p.numEnded
	}
	t.Logf("%d servers died, %d sessions with them", deaths, numEnded)
}
