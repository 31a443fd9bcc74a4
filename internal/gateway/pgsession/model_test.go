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

// postgres is a server that knows as much of Postgres as matters here. A row is inserted by its name.
type postgres struct {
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

func (p *postgres) take(m message) (out []byte) {
	if p.skips && m.kind != 'S' {
		return nil
	}
	fail := func(code string) {
		out = append(out, errorOf("ERROR", code, "")...)
		if p.rows, p.changed = nil, nil; p.state != idle {
			p.state = failed
		}
	}
	switch m.kind {
	case 'Q':
		for part := range strings.SplitSeq(text(m.body), ";") {
			code := p.run(strings.TrimSpace(part))
			if code != "" {
				fail(code)
				break
			}
			out = append(out, encode('C', []byte("\x00"))...)
		}
		return append(out, p.end()...)
	case 'P':
		name, rest := cut(m.body)
		if p.unnamed = text(rest); name != "" {
			if _, there := p.named[name]; there {
				fail("42P05")
				p.skips = true
				return out
			}
			p.named[name] = text(rest)
		}
		return encode('1', nil)
	case 'B':
		_, rest := cut(m.body)
		if p.portal = p.unnamed; text(rest) != "" {
			p.portal = p.named[text(rest)]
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
func (p *postgres) end() []byte {
	if p.state == idle {
		p.commit()
	}
	return encode('Z', []byte{p.state})
}

func (p *postgres) commit() {
	for _, r := range p.rows {
		p.db[r]++
	}
	if p.changed != nil {
		p.setting = *p.changed
	}
	p.rows, p.changed = nil, nil
}

func (p *postgres) run(sql string) (code string) {
	word, rest, _ := strings.Cut(strings.ToLower(sql), " ")
	switch {
	case word == "rollback" && rest == "", word == "commit" && p.state == failed:
		p.rows, p.changed, p.state, p.saved = nil, nil, idle, nil
	case word == "rollback" && p.saved != nil:
		p.rows, p.state = slices.Clone(p.saved), open
	case p.state == failed:
		return "25P02"
	case word == "begin":
		p.state = open
	case word == "savepoint":
		p.saved = append([]string{}, p.rows...)
	case word == "commit":
		p.commit()
		p.state, p.saved = idle, nil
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

// player is a client that writes rows through a session whose servers die at any moment.
type player struct {
	rng     *rand.Rand
	s       *Session
	server  *postgres
	db      database
	setting string
	there   map[string]int // by row: 1 acknowledged, 0 certainly not there, -1 nobody knows
	rows    int
	deaths  int
	overs   int // sessions that ended, because nobody knew which settings they had
}

// ask sends messages and returns the answer as far as the last ReadyForQuery, and the first error in it.
func (p *player) ask(b []byte) (state byte, code string) {
	if p.server != nil && p.rng.IntN(6) == 0 { // while nobody asks anything
		p.server = nil
		p.deaths++
		if v := p.s.End(); v.Tell != nil || v.Again != nil || v.Over != "" {
			panic(fmt.Sprintf("a silent client gets %q %q", v.Tell, v.Over))
		}
	}
	var heard []byte
	for p.s.Mute() {
		var tell []byte
		b, tell = p.s.Answer(b)
		if heard = append(heard, tell...); len(b) == 0 {
			return outcome(heard)
		}
	}
	dies := p.rng.IntN(4) == 0
	p.revive()
	for p.s.Send(b); ; p.revive() {
		answer, alive := p.serve(b, dies)
		heard = append(heard, p.s.Hear(answer)...)
		if alive {
			return outcome(heard)
		}
		if p.server, dies = nil, false; p.rng.IntN(3) > 0 { // else it has crashed
			play(p.s, stops)
		}
		v := p.s.End()
		if v.Over != "" { // the client connects again
			if state, code := outcome(append(heard, v.Tell...)); code != "08007" {
				panic(fmt.Sprintf("%s: the client gets %c %q", v.Over, state, code))
			}
			p.s, p.setting, p.overs = NewSession(), "", p.overs+1
			return idle, "08007"
		}
		heard = append(heard, v.Tell...)
		if b = v.Again; b == nil {
			return outcome(heard)
		}
	}
}

// serve lets the server do what it is asked. If it dies, it does so before one of the messages or after it, and a part of its answer is
// lost.
func (p *player) serve(b []byte, dies bool) (answer []byte, alive bool) {
	left := 1 << 30
	if dies {
		n := 0
		each(b, func(message) { n++ })
		left = p.rng.IntN(n + 1)
		p.deaths++
	}
	var said [][]byte
	each(b, func(m message) {
		if left--; left >= 0 {
			each(p.server.take(m), func(m message) { said = append(said, m.all) })
		}
	})
	if dies {
		said = said[:p.rng.IntN(len(said)+1)]
		if len(said) > 0 && said[len(said)-1][0] == 'Z' {
			said = said[:len(said)-1]
		}
	}
	for _, m := range said {
		answer = append(answer, m...)
	}
	return answer, !dies
}

// revive gives the client its next server.
func (p *player) revive() {
	if p.server != nil {
		return
	}
	p.server = &postgres{db: p.db, state: idle, named: map[string]string{}}
	steps, fails := p.s.Restore()
	for i, step := range steps {
		each(step, func(m message) {
			each(p.server.take(m), func(m message) {
				if m.kind == 'E' && (!fails || i < len(steps)-1) {
					panic("the next server refuses " + string(step))
				}
			})
		})
	}
}

func outcome(heard []byte) (state byte, code string) {
	each(heard, func(m message) {
		switch m.kind {
		case 'Z':
			state = m.body[0]
		case 'E':
			if code == "" {
				code = field(m.body, 'C')
			}
		}
	})
	return state, code
}

// say sends statements in one of the ways in which drivers do.
func (p *player) say(sql ...string) (byte, string) {
	var b []byte
	way := p.rng.IntN(4)
	if way == 3 && len(sql) == 1 && sql[0] != "commit" && sql[0] != "rollback" { // prepared in one step, and run in the next
		if state, code := p.ask(append(spell("P - "+sql[0]), spell("S")...)); code != "" {
			return state, code
		}
		return p.ask(slices.Concat(spell("B -"), spell("E"), spell("S")))
	}
	for i, q := range sql {
		switch {
		case way == 0 && len(sql) == 1:
			return p.ask(query(q))
		case way == 1 && i == 0 && strings.HasPrefix(q, "check"): // with a name
			p.rows++
			name := fmt.Sprint("s", p.rows)
			b = append(b, spell("P "+name+" "+q)...)
			b = append(b, spell("B "+name)...)
		default:
			b = append(b, spell("P - "+q)...)
			b = append(b, spell("B -")...)
		}
		b = append(b, spell("E")...)
	}
	return p.ask(append(b, spell("S")...))
}

func (p *player) row() string { p.rows++; return fmt.Sprint("r", p.rows) }

// judge keeps what the client believes of rows after an answer that ended with code.
func (p *player) judge(code string, rows ...string) {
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

func (p *player) transaction() error {
	var rows []string
	state, code := p.say("begin")
	setting := p.setting
	for range p.rng.IntN(4) {
		if code != "" {
			break
		}
		if p.rng.IntN(3) == 0 {
			setting = p.row()
			state, code = p.say("set x = " + setting)
			continue
		}
		rows = append(rows, p.row())
		state, code = p.say("insert " + rows[len(rows)-1])
	}
	if code != "" && code != "40001" && code != "57P02" || code == "" && state != open {
		return fmt.Errorf("a transaction says %q, and stands at %c", code, state)
	}
	if code != "" || p.rng.IntN(3) == 0 {
		p.judge("40001", rows...)
		if state, code = p.say("rollback"); state != idle {
			return fmt.Errorf("ROLLBACK says %q, and the transaction stands at %c", code, state)
		}
		return nil
	}
	switch p.rng.IntN(6) {
	case 0, 1: // the last statement, and COMMIT without waiting for the answer
		rows = append(rows, p.row())
		state, code = p.ask(append(query("insert "+rows[len(rows)-1]), query("commit")...))
	case 2:
		if setting == p.setting {
			state, code = p.goBack()
			break
		}
		fallthrough
	default:
		state, code = p.say("commit")
	}
	if p.judge(code, rows...); state != idle {
		return fmt.Errorf("COMMIT says %q, and the transaction stands at %c", code, state)
	}
	if code == "" {
		p.setting = setting
	}
	if code == "08007" && setting != p.setting { // its session is over: an application would set it again
		for code != "" {
			_, code = p.say("set x = " + setting)
		}
		p.setting = setting
	}
	return nil
}

// goBack fails behind a savepoint, returns to it, and commits without waiting for the answer.
func (p *player) goBack() (state byte, code string) {
	p.say("savepoint a")
	p.say("mistake")
	if p.rng.IntN(2) == 0 {
		state, code = p.say("rollback to a", "commit")
	} else {
		state, code = p.ask(append(query("rollback to a"), query("commit")...))
	}
	if state == failed { // the first one failed, so the other was left out
		state, _ = p.say("rollback")
	}
	return state, code
}

func (p *player) play() error {
	for range 12 {
		var err error
		switch p.rng.IntN(4) {
		case 0:
			r := p.row()
			_, code := p.say("insert " + r)
			p.judge(code, r)
		case 1: // in one go
			a, b := p.row(), p.row()
			_, code := p.say("insert "+a, "insert "+b)
			p.judge(code, a, b)
		case 2:
			if _, code := p.say("check " + p.setting); code != "" && code != "08007" && code != "40001" && code != "57P02" {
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

// TestModel: whenever servers die, no client believes in a commit that is not there, none is written twice, and settings stay.
func TestModel(t *testing.T) {
	deaths, overs := 0, 0
	for seed := range uint64(*seeds) {
		db := database{}
		p := &player{rng: rand.New(rand.NewPCG(seed, 1)), s: NewSession(), db: db, there: map[string]int{}}
		if err := p.play(); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		deaths, overs = deaths+p.deaths, overs+p.overs
	}
	t.Logf("%d servers died, %d sessions with them", deaths, overs)
}
