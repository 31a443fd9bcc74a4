// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// play lets a client and its server speak. Each word is a message: "Q begin" and "P name select 1" come from the client, and what begins
// with > comes from the server, "> Z T" for one.
func play(s *Session, script string) {
	for line := range strings.SplitSeq(script, "|") {
		line = strings.TrimSpace(line)
		if said, ok := strings.CutPrefix(line, "> "); ok {
			s.Hear(spell(said))
		} else if line != "" {
			s.Send(spell(line))
		}
	}
}

// stops is the last word of a server that is told to stop.
const stops = " | > FATAL 57P01"

// spell makes a message.
func spell(line string) []byte {
	kind, rest, _ := strings.Cut(line, " ")
	switch kind {
	case "Z":
		return encode('Z', []byte(rest))
	case "E":
		if rest != "" { // else it is a client's Execute
			return errorOf("ERROR", rest, "")
		}
	case "FATAL":
		return errorOf("FATAL", rest, "")
	case "P":
		name, text, _ := strings.Cut(rest, " ")
		return encode('P', []byte(strings.Trim(name, "-")+"\x00"+text+"\x00\x00\x00"))
	case "B":
		return encode('B', []byte("\x00"+strings.Trim(rest, "-")+"\x00\x00\x00\x00\x00\x00\x00"))
	case "C-S":
		return encode('C', []byte("S"+rest+"\x00"))
	case "S=":
		return encode('S', []byte(strings.Replace(rest, " ", "\x00", 1)+"\x00"))
	}
	return encode(kind[0], []byte(rest+"\x00"))
}

// read puts messages into words: errors by their code, others by their letter.
func read(b []byte) string {
	var out []string
	each(b, func(m message) {
		switch m.kind {
		case 'E':
			out = append(out, field(m.body, 'C'))
		case 'Z':
			out = append(out, "Z"+string(m.body))
		default:
			out = append(out, fmt.Sprintf("%c %s", m.kind, strings.Trim(strings.ReplaceAll(string(m.body), "\x00", " "), " ")))
		}
	})
	return strings.Join(out, ", ")
}

// endings are what happens to clients whose server ends: what each is told, what the next server is asked at once, why the session is over, and otherwise how the
// next server is made like the last one.
var endings = []struct {
	name, script      string
	tell, again, over string
	restore           string
}{
	{"idle", "Q select 1 | > C | > Z I", "", "", "", ""},
	{"a statement in doubt", "Q insert", "08007, ZI", "", "", ""},
	{"a BEGIN", "Q BEGIN", "", "Q BEGIN", "", ""},
	{"a BEGIN that was answered in part", "Q BEGIN | > C BEGIN", "40001, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"BEGIN and the first statement", "P - begin | B - | E | P - insert | B - | E | S", "", "P begin, B , , P insert, B , , S ", "", ""},
	{"BEGIN and the first statement, answered in part", "P - begin | B - | E | P - insert | B - | E | S | > 1", "40001, ZE", "", "", "Q BEGIN, P begin, D Pthe_primary_has_ended, S "},
	{"a BEGIN and the first statement behind it", "Q begin | P - insert | B - | E | S", "", "Q begin, P insert, B , , S ", "", ""},
	{"the first statement behind a BEGIN that was answered", "Q begin | P - insert | B - | E | S | > C | > Z T", "", "P insert, B , , S ", "", "Q begin"},
	{"the first statement behind a BEGIN that was refused", "Q begin | Q insert | > E 1 | > Z I", "08007, ZI", "", "", ""},
	{"a BEGIN, the first statement and COMMIT behind it", "Q begin | Q insert | Q commit", "08007, ZE, 08007, ZE, 08007, ZI", "", "", ""},
	{"a ROLLBACK and another statement", "Q begin | > C | > Z T | P - rollback | B - | E | P - insert | B - | E | S", "08007, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a transaction and another statement", "P - begin | B - | E | P - x | B - | E | P - rollback | B - | E | P - insert | B - | E | S", "08007, ZI", "", "", ""},
	{"a BEGIN that is refused, and a statement behind it", "Q begin read-write | Q insert", "08007", "", "it used " + tangled, ""},
	{"a BEGIN under a name that is taken, and a statement behind it", "P a insert | S | > 1 | > Z I | P a begin | S | B a | E | S", "08007", "", "it used " + tangled, ""},
	{"BEGIN, the first statement and COMMIT", "Q begin; insert; commit", "08007", "", "it used " + tangled, ""},
	{"BEGIN and rows that are copied", "P - begin | B - | E | P - copy t from stdin | B - | E | d x", "40001", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"the first statement", "Q begin | > C | > Z T | Q insert", "", "Q insert", "", "Q begin"},
	{"the first statement, which COMMIT follows", "Q begin | > C | > Z T | Q insert | Q commit", "08007, ZE, 08007, ZI", "", "", ""},
	{"a BEGIN that got a name", "P a begin | B a | E | S | > 1 | > 2 | > C | > Z T | Q insert", "40001, ZE", "", "", "P a begin, S , Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a BEGIN that was prepared", "P - begin | S | > 1 | > Z I | B - | E | S | > 2 | > C | > Z T", "", "", "", "P begin, S , B , , S "},
	{"a statement is prepared", "P a select 1 | D | S", "", "P a select 1, D , S ", "", ""},
	{"in a transaction", "Q begin | > C | > Z T | Q select | > C | > Z T | Q insert", "40001, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a COMMIT", "Q begin | > C | > Z T | Q commit", "08007, ZI", "", "", ""},
	{"a COMMIT among others", "Q begin | > C | > Z T | Q insert; commit", "08007, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a ROLLBACK", "Q begin | > C | > Z T | Q insert | > C | > Z T | Q rollback", "", "Q rollback", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a failed transaction", "Q begin | > C | > Z T | Q x | > E 42601 | > Z E", "", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"an error that was not answered to its end", "Q x | > E 42601", "ZI", "", "", ""},
	{"two at once", "Q insert | Q insert", "08007, ZI, 08007, ZI", "", "", ""},
	{"a COMMIT behind a statement", "Q begin | > C | > Z T | Q insert | Q commit", "08007, ZE, 08007, ZI", "", "", ""},
	{"a ROLLBACK behind a statement", "Q begin | > C | > Z T | Q insert | Q rollback", "", "Q insert, Q rollback", "", "Q begin"},
	{"a COMMIT behind an error", "Q begin | > C | > Z T | Q x | Q commit | > E 42601", "ZE, 40001, ZI", "", "", ""},
	{"an error, a savepoint and a COMMIT", "Q begin | > C | > Z T | Q x | > E 1 | > Z E | Q y | Q rollback to a | Q commit", "08007, ZE, 08007, ZE, 08007, ZI", "", "", ""},
	{"a COMMIT with a comment", "Q begin | > C | > Z T | P - insert | B - | E | P - commit -- prepared by job 7 | B - | E | S", "08007, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a BEGIN behind a statement that may be refused", "P a selec | P - begin | B - | E | S | Q insert", "08007", "", "it used " + tangled, ""},
	{"a setting whose COMMIT has a BEGIN behind it", "Q begin | > C | > Z T | Q set a = 1 | > C | > Z T | P - commit | B - | E | P - begin | B - | E | S | > 1 | > 2 | > C | > 1 | > 2 | > C | > Z T | Q rollback | > C | > Z I",
		"57P01", "", "it used a setting that was perhaps rolled back", ""},
	{"DEALLOCATE of another statement in a pipeline", "P a select 1 | S | > 1 | > Z I | P b select 2 | P - deallocate a | B - | E | S | > 1 | > 1 | > 2 | > C | > Z I", "", "", "",
		"P b select 2, S , P deallocate a, S "},
	{"a statement that is prepared behind DEALLOCATE ALL", "P - deallocate all | B - | E | P b select 2 | S | > 1 | > 2 | > C | > 1 | > Z I", "57P01", "", "it used DEALLOCATE in a pipeline", ""},
	{"a COMMIT behind a savepoint", "Q begin | > C | > Z T | Q x | > E 1 | > Z E | Q rollback to a | Q commit", "08007, ZE, 08007, ZI", "", "", ""},
	{"a COMMIT behind a savepoint, with one Sync", "Q begin | > C | > Z T | Q x | > E 1 | > Z E | P - rollback to a | B - | E | P - commit | B - | E | S", "08007, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a COMMIT behind an error and a savepoint", "Q begin | > C | > Z T | Q x | Q rollback to a | Q commit | > E 1", "ZE, 08007, ZE, 08007, ZI", "", "", ""},
	{"without a Sync", "P - insert | B - | E | H", "08007", "", "", ""},
	{"LISTEN", "Q listen a | > C | > Z I", "57P01", "", "it used LISTEN", ""},
	{"LISTEN, and something in doubt", "Q listen a | > C | > Z I | Q insert", "08007", "", "it used LISTEN", ""},
	{"LISTEN, and all is taken back", "Q listen a | > C | > Z I | Q discard all | > C | > Z I", "", "", "", ""},
	{"settings", "Q set a = 1 | > C | > Z I | Q set b = 2 | > C | > Z I | Q set a = 3 | > C | > Z I", "", "", "", "Q set b = 2, Q set a = 3"},
	{"settings of one application", "Q set app.tenant = 5 | > C | > Z I | Q set app.user = 6 | > C | > Z I", "", "", "", "Q set app.tenant = 5, Q set app.user = 6"},
	{"what later transactions are like", "Q set session characteristics as transaction isolation level serializable | > C | > Z I | Q set session characteristics as transaction read write | > C | > Z I",
		"", "", "", "Q set session characteristics as transaction isolation level serializable, Q set session characteristics as transaction read write"},
	{"a user that takes back another name", "Q set role a | > C | > Z I | Q reset session authorization | > C | > Z I", "", "", "", "Q set role a, Q reset session authorization"},
	{"a setting that was refused", "Q set a = 1 | > E 22023 | > Z I", "", "", "", ""},
	{"a setting that was committed", "Q begin | > C | > Z T | Q set a = 1 | > C | > Z T | Q commit | > C | > Z I", "", "", "", "Q set a = 1"},
	{"a setting that was rolled back", "Q begin | > C | > Z T | Q set a = 1 | > C | > Z T | Q rollback | > C | > Z I", "", "", "", ""},
	{"a setting in a transaction that had failed", "Q begin | > C | > Z T | Q set a = 1 | > C | > Z T | Q x | > E 1 | > Z E | Q commit | > C | > Z I", "", "", "", ""},
	{"a setting that may have been rolled back", "Q begin | > C | > Z T | Q set a = 1 | > C | > Z T | Q rollback to x | > C | > Z T | Q commit | > C | > Z I",
		"57P01", "", "it used a setting that was perhaps rolled back", ""},
	{"a setting that was committed before an error", "Q set a = 1; commit; select 1/0 | > C | > C | > E 22012 | > Z I", "57P01", "", "it used a setting that was perhaps rolled back", ""},
	{"DISCARD ALL before an error", "Q set role a | > C | > Z I | P - discard all | B - | E | P - x | S | > 1 | > 2 | > C | > E 42601 | > Z I",
		"57P01", "", "it used a setting that was perhaps rolled back", ""},
	{"a COMMIT before a text that is refused", "Q begin | > C | > Z T | Q set role a | > C | > Z T | P - commit | B - | E | P - x | S | > 1 | > 2 | > C | > E 42601 | > Z I",
		"57P01", "", "it used a setting that was perhaps rolled back", ""},
	{"DEALLOCATE before an error", "P a select 1 | S | > 1 | > Z I | Q deallocate a; select 1/0 | > C | > E 22012 | > Z I", "57P01", "", "it used DEALLOCATE in a pipeline", ""},
	{"DISCARD ALL before a transaction that is rolled back", "Q set role a | > C | > Z I | P - discard all | B - | E | P - begin | B - | E | S | > 1 | > 2 | > C | > 1 | > 2 | > C | > Z T | Q rollback | > C | > Z I",
		"57P01", "", "it used a setting that was perhaps rolled back", ""},
	{"a COMMIT before an error", "Q begin | > C | > Z T | Q set a = 1 | > C | > Z T | Q commit; select 1/0 | > C | > E 22012 | > Z I",
		"57P01", "", "it used a setting that was perhaps rolled back", ""},
	{"a setting that was rolled back in the same pipeline", "Q begin | > C | > Z T | P - set a = 1 | B - | E | P - rollback | B - | E | S | > 1 | > 2 | > C | > 1 | > 2 | > C | > Z I",
		"57P01", "", "it used a setting that was perhaps rolled back", ""},
	{"a setting in the pipeline of a BEGIN", "P - begin | B - | E | P - set a = 1 | B - | E | S | > 1 | > 2 | > C | > 1 | > 2 | > C | > Z T | Q commit | > C | > Z I", "", "", "", "Q set a = 1"},
	{"a name that is used again", "P a select 1 | S | > 1 | > Z I | C-S a | P a select 2 | S | > 3 | > 1 | > Z I", "", "", "", "P a select 2, S "},
	{"a name that is free again after a rollback", "P a select 1 | S | > 1 | > Z I | Q begin | > C | > Z T | Q deallocate a | > C | > Z T | Q rollback | > C | > Z I", "", "", "", ""},
	{"COPY with a Sync too many", "P - copy t from stdin | B - | E | S | > 1 | > 2 | > G | d x | c | S | > C | > Z I", "", "", "", "P copy t from stdin, S "},
	{"COPY without parameters", "Q copy t from stdin | > G | d x | c | > C | > Z I", "", "", "", ""},
	{"a COMMIT that was bound earlier", "Q begin | > C | > Z T | P - commit | B - | S | > 1 | > 2 | > Z T | E | S", "08007, ZI", "", "", "P commit, S "},
	{"rows that were asked for earlier", "Q begin | > C | > Z T | P - select | B - | S | > 1 | > 2 | > Z T | E | S", "40001, ZE", "", "", "Q BEGIN, P select, D Pthe_primary_has_ended, S "},
	{"prepared statements", "P a select 1 | P b select 2 | S | > 1 | > 1 | > Z I | C-S a | S | > 3 | > Z I", "", "", "", "P b select 2, S "},
	{"a BEGIN that was bound and not run", "P - begin | B - | H | > 1 | > 2", "", "", "", "P begin, S "},
	{"a statement is prepared, without a Sync yet", "P a select 1 | D | H", "", "P a select 1, D , H ", "", ""},
	{"a SET that was bound and not run", "P - set a = 1 | B - | S | > 1 | > 2 | > Z I", "", "", "", "P set a = 1, S "},
	{"a SET that was bound earlier", "Q begin | > C | > Z T | P - set a = 1 | B - | S | > 1 | > 2 | > Z T | E | S | > C | > Z T | Q commit | > C | > Z I", "", "", "", "Q set a = 1"},
	{"a statement without a name is to be run next", "P - select $1 | D | S | > 1 | > T | > Z I", "", "", "", "P select $1, S "},
	{"a statement without a name that another one has ended", "P - select $1 | D | S | > 1 | > T | > Z I | Q select 1 | > C | > Z I", "", "", "", ""},
	{"a statement of which the client knows that it is prepared", "P a select 1 | B a | E | S | > 1 | > 2 | > D", "08007, ZI", "", "", "P a select 1, S "},
	{"LISTEN behind DISCARD ALL", "P - discard all | B - | E | P - listen a | B - | E | S | > 1 | > 2 | > C | > 1 | > 2 | > C | > Z I", "57P01", "", "it used LISTEN", ""},
	{"DISCARD ALL with the next statement behind it", "Q listen a | > C | > Z I | Q discard all | Q select 1 | > C | > Z I | > C | > Z I", "", "", "", ""},
	{"what DISCARD ALL leaves", "Q load 'a' | > C | > Z I | Q listen a | > C | > Z I | Q discard all | > C | > Z I", "57P01", "", "it used LOAD", ""},
	{"a notification that nobody has seen coming", "Q select f() | > C | > Z I | > A", "57P01", "", "it used LISTEN", ""},
	{"a savepoint of the driver behind a BEGIN without a Sync", "P - begin | B - | E | Q savepoint a | P - insert | B - | E | S",
		"", "P begin, B , , Q savepoint a, P insert, B , , S ", "", ""},
	{"the same with a long statement", "P - begin | B - | E | Q savepoint a | P - insert " + strings.Repeat("x", againMax) + " | B - | E | S", "40001, ZE", "", "",
		"Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a statement without a name behind a BEGIN, run after a while", "Q begin | > C | > Z T | P - select $1 | D | H | > 1 | > t | > T", "", "", "", "P select $1, S "},
	{"settings in one text", "Q set a = 'b;c'; set d = 1 | > C | > C | > Z I", "", "", "", "Q set a = 'b;c', Q set d = 1"},
	{"a statement that was prepared, and is run after a while", "P a select $1 | D | H | > 1 | > t | > T", "", "", "", "P a select $1, S "},
	{"the same behind a BEGIN", "Q begin | > C | > Z T | P a select $1 | D | H | > 1 | > t | > T", "", "", "", "P a select $1, S , Q begin"},
	{"the same later in a transaction", "Q begin | > C | > Z T | Q insert | > C | > Z T | P a select $1 | D | H | > 1 | > t | > T", "", "", "", "P a select $1, S "},
	{"a setting whose COMMIT is in doubt", "Q begin | > C | > Z T | Q set role a | > C | > Z T | Q commit", "08007", "", "it used a setting that was perhaps rolled back", ""},
	{"a function that ends with END, in a transaction", "Q begin | > C | > Z T | Q insert | > C | > Z T | Q create function f() begin atomic select 1; end", "08007, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a setting without an answer", "Q set role a | > C | > Z I | Q set role b", "08007", "", "it used " + perhaps, ""},
	{"a setting and its COMMIT without an answer", "P - begin | B - | E | P - set role a | B - | E | P - commit | B - | E | S", "08007", "", "it used " + perhaps, ""},
	{"DISCARD ALL without an answer", "Q set role a | > C | > Z I | Q discard all", "08007", "", "it used " + perhaps, ""},
	{"a BEGIN in one text with the first statement", "Q begin; update debit", "08007", "", "it used " + tangled, ""},
	{"the same, with an error", "Q begin; update debit | > C | > E 1", "57P01", "", "it used " + tangled, ""},
	{"a second transaction before the Sync", "P - begin | B - | E | P - commit | B - | E | P - begin | B - | E | P - update debit | B - | E | S", "08007", "", "it used " + tangled, ""},
	{"a BEGIN whose statement is replaced behind it", "P - begin | S | > 1 | > Z I | B - | E | P - insert | S | > 2 | > C | > 1 | > Z T | B - | E | S",
		"40001, ZE", "", "", "Q BEGIN, P insert, D Pthe_primary_has_ended, S "},
	{"a change of the store", "Q begin | > C | > Z T | Q select pgquorum.store_put('a', 'b')", "08007, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a goodbye behind a statement", "Q select 1 | X | > C | > Z I", "", "", "its client has left", ""},
	{"EXECUTE of what the protocol has prepared", "P a select pg_advisory_lock(1) | S | > 1 | > Z I | Q execute a | > C | > Z I", "57P01", "", "it used EXECUTE", ""},
	{"a statement that could not be prepared", "P a select 1 | P b x | S | > 1 | > E 1 | > Z I", "", "", "", "P a select 1, S "},
}

// TestEnd: what a client gets when its server ends, and what a new server gets first. Nothing that may have been committed is sent again,
// and no transaction that is lost ends with a success.
func TestEnd(t *testing.T) {
	for _, c := range endings {
		s := NewSession()
		play(s, c.script+stops)
		v := s.End()
		var restore []string
		if v.Over == "" {
			steps, _ := s.Restore()
			for _, b := range steps {
				restore = append(restore, read(b))
			}
		}
		if read(v.Tell) != c.tell || read(v.Again) != c.again || v.Over != c.over || strings.Join(restore, ", ") != c.restore {
			t.Errorf("%s: the client gets %q, the next server %q and %q, over %q", c.name, read(v.Tell), restore, read(v.Again), v.Over)
		}
	}
}

// TestAgainOnce: a statement does not follow one primary after another.
func TestAgainOnce(t *testing.T) {
	for _, script := range []string{"Q begin | > C | > Z T | Q crash", "P - begin | B - | E | P - crash | B - | E | S"} {
		s := NewSession()
		play(s, script+stops)
		first := s.End()
		play(s, stops)
		if second := s.End(); first.Again == nil || second.Again != nil || read(second.Tell) != "40001, ZE" {
			t.Errorf("%s: sent again as %q, then as %q; the client gets %q", script, read(first.Again), read(second.Again), read(second.Tell))
		}
	}
}

// TestHeld: a client that does not stop to ask uses up no memory. Nobody can follow it then, so its session ends with its server.
func TestHeld(t *testing.T) {
	for name, m := range map[string][]byte{
		"statements that are prepared": encode('P', append([]byte("\x00x"), make([]byte, 1000)...)),
		"very short ones":              encode('P', make([]byte, 4)),
		"portals":                      encode('B', append([]byte("portal\x00s\x00"), make([]byte, 6)...)),
		"many statements at once":      query(strings.Repeat("set a to 1;", 2000)),
	} {
		s := NewSession()
		portals := 0
		for i := 0; i < 100_000 && !s.Full(); i++ {
			switch m[0] {
			case 'B':
				portals++
				copy(m[5:], fmt.Sprintf("%06d", portals))
			case 'P':
				m[len(m)-1]++ // the same one again is no more to remember
			}
			s.Send(m)
		}
		size := 0
		for _, g := range s.groups {
			size += len(g.all) + g.size()*100
			for _, p := range g.made {
				size += len(p.message)
			}
		}
		if v := s.End(); size+len(s.portals)*100 > 3*heldMax || v.Over == "" {
			t.Errorf("%s: %d bytes, %d portals, over %q", name, size, len(s.portals), v.Over)
		}
	}
}

// TestMuchInATransaction: what an open transaction has changed is not remembered without a limit either.
func TestMuchInATransaction(t *testing.T) {
	for name, messages := range map[string]func(i int) []byte{
		"settings":    func(i int) []byte { return query(fmt.Sprintf("set a.b%d = '%s'", i, strings.Repeat("x", 1000))) },
		"one setting": func(i int) []byte { return query(fmt.Sprintf("set a.b = '%d%s'", i, strings.Repeat("x", 1000))) },
		"resets":      func(int) []byte { return query(strings.Repeat("reset all;", 100)) },
		"long portals": func(i int) []byte {
			return slices.Concat(encode('B', fmt.Appendf(nil, "%01000d\x00s\x00", i)), encode('S', nil))
		},
		"many portals": func(i int) []byte {
			return slices.Concat(encode('B', fmt.Appendf(nil, "%d\x00s\x00", i)), encode('S', nil))
		},
	} {
		s := NewSession()
		s.Send(append(spell("P s set a = 1"), spell("S")...))
		s.Hear(slices.Concat(encode('1', nil), encode('Z', []byte("I"))))
		s.Send(query("begin"))
		s.Hear(encode('Z', []byte("T")))
		for i := range 5_000 {
			s.Send(messages(i))
			if messages(i)[0] == 'B' {
				s.Hear(encode('2', nil))
			}
			s.Hear(encode('Z', []byte("T")))
		}
		size := sizeOf(s.pending) + 100*len(s.pending)
		for name := range s.portals {
			size += len(name) + 100
		}
		if bound := s.End().Over != ""; size > 1<<20 || bound != (name != "one setting") {
			t.Errorf("%s: %d bytes are remembered, and the session ends with its server: %v", name, size, bound)
		}
	}
}

// TestLostTransaction: a client whose transaction died while it was silent learns it from its next statement, whatever that is.
func TestLostTransaction(t *testing.T) {
	for _, c := range []struct{ name, says, tell, left string }{
		{"a statement", "Q insert", "40001, ZE", ""},
		{"COMMIT", "Q commit", "40001, ZI", ""},
		{"ROLLBACK", "Q rollback", "", "Q rollback"},
		{"COMMIT, prepared", "P - commit | B - | E | S", "40001, ZI", ""},
		{"a statement without a Sync yet", "P - insert | B - | E", "40001", ""},
		{"a Sync", "S", "ZT", ""},
		{"ROLLBACK behind a Close", "C-S a | P - rollback | B - | E | S", "3 ", "P rollback, B , , S "},
		{"a statement and ROLLBACK", "Q insert | Q rollback", "40001, ZE", "Q rollback"},
	} {
		s := NewSession()
		play(s, "Q begin | > C | > Z T | Q insert | > C | > Z T")
		if v := s.End(); v.Tell != nil || !s.Mute() {
			t.Errorf("%s: the client is told %q before it asks", c.name, read(v.Tell))
		}
		var b []byte
		for line := range strings.SplitSeq(c.says, "|") {
			b = append(b, spell(strings.TrimSpace(line))...)
		}
		left, tell := s.Answer(b)
		if read(tell) != c.tell || read(left) != c.left {
			t.Errorf("%s: the client gets %q, and the server %q", c.name, read(tell), read(left))
		}
	}
}

// TestLastWord: what ends the session does not reach the client before it is known why.
func TestLastWord(t *testing.T) {
	s := NewSession()
	if got := s.Hear(append(spell("N x"), spell("FATAL 57P01")...)); read(got) != "N x" || field(s.Last()[headerSize:], 'C') != "57P01" {
		t.Errorf("the client hears %q, and the last word is %q", got, s.Last())
	}
}

// TestFarewell: a Postgres that stops sends how the answer would look together with its last word. The client hears nothing of both, and its
// question goes to the next one.
func TestFarewell(t *testing.T) {
	for said, again := range map[string]bool{"T": true, "D": false} {
		s := NewSession()
		play(s, "Q begin | > C | > Z T | Q select")
		out := s.Hear(slices.Concat(spell(said+" x"), errorOf("FATAL", "57P01", "")))
		if v := s.End(); (len(out) == 0) != again || (v.Again != nil) != again {
			t.Errorf("%s: the client hears %q, and the next server is asked %q", said, out, v.Again)
		}
	}
	for routine, last := range map[string]bool{"quickdie": true, "exec_stmt_raise": false} {
		if notice := encode('N', []byte("C57P02\x00R"+routine+"\x00\x00")); (farewell(notice) != nil) != last {
			t.Errorf("a notice from %s is the server's last word: %t", routine, !last)
		}
	}
}

// TestCompare: a driver that believes in another escaping than the new server would open the way for injections.
func TestCompare(t *testing.T) {
	s := NewSession()
	play(s, "> S= standard_conforming_strings on | > S= server_version 18.1")
	if tell, differs := s.Compare(map[string]string{"standard_conforming_strings": "on", "server_version": "18.2"}); differs != "" || read(tell) != "S server_version 18.2" {
		t.Errorf("%q differs; the client is told %q", differs, read(tell))
	}
	if _, differs := s.Compare(map[string]string{"standard_conforming_strings": "off"}); differs != "standard_conforming_strings" {
		t.Errorf("another escaping is accepted (%q)", differs)
	}
}

// TestMuchIsPrepared: a client that prepares statements without end costs the gateway little memory, and is not moved with them.
func TestMuchIsPrepared(t *testing.T) {
	s := NewSession()
	for i := range 2 * preparedMax >> 10 {
		play(s, fmt.Sprintf("P p%d %s | S | > 1 | > Z I", i, strings.Repeat("x", 1<<10)))
	}
	size := 0
	for _, p := range s.prepared {
		size += len(p.message)
	}
	play(s, "Q begin | > C | > Z T | Q x | > C | > Z T | B p511 | E | S"+stops) // it only reads, as all of them
	if v := s.End(); v.Over == "" || size > preparedMax || field(v.Tell[headerSize:], 'C') != "57P01" {
		t.Errorf("the gateway keeps %d bytes, and the session ends because %q: %s", size, v.Over, read(v.Tell))
	}
}

// TestManyArePrepared: statements may be too many although they are short. The session goes on with all of them, or ends.
func TestManyArePrepared(t *testing.T) {
	s := NewSession()
	for i := range groupsMax + 1 {
		play(s, fmt.Sprintf("P p%d x | S | > 1 | > Z I", i))
	}
	v := s.End()
	steps, _ := s.Restore()
	if again := strings.Count(read(slices.Concat(steps...)), "P p"); v.Over == "" && again <= groupsMax {
		t.Errorf("the session goes on with %d of %d statements", again, groupsMax+1)
	}
}

// TestLocalSetting: a setting that a driver knows of, and that ends with its transaction, does not end the session with it.
func TestLocalSetting(t *testing.T) {
	s := NewSession()
	s.Know(map[string]string{"search_path": "public"})
	play(s, "Q begin | > C | > Z T | Q set local search_path to a | > C | > S= search_path a | > Z T | Q insert"+stops)
	if v := s.End(); read(v.Tell) != "40001, ZE" {
		t.Fatalf("the client gets %q", read(v.Tell))
	}
	if tell, differs := s.Compare(map[string]string{"search_path": "public"}); differs != "" || read(tell) != "S search_path public" {
		t.Errorf("%q differs; the client is told %q", differs, read(tell))
	}
	play(s, "> S= search_path b | Q select 1 | > C | > Z I")
	if _, differs := s.Compare(map[string]string{"search_path": "public"}); differs != "search_path" {
		t.Errorf("another search_path is accepted (%q)", differs)
	}
}

// FuzzSession: whatever a client and its server say, the gateway goes on, and remembers only so much of it. The first letter of a line tells
// who speaks.
func FuzzSession(f *testing.F) {
	for text := range looks {
		f.Add("Q " + text + " | > C | > Z T | P a " + text + " | B a | E | S")
	}
	for _, c := range endings {
		f.Add(c.script)
	}
	f.Fuzz(func(t *testing.T, script string) {
		s := NewSession()
		for line := range strings.SplitSeq(script, "|") {
			line = strings.TrimSpace(line)
			said, server := strings.CutPrefix(line, "> ")
			if said = strings.TrimSpace(said); said == "" || server && said[0] == 'Z' && len(said) != 3 {
				continue // the server is Postgres
			}
			if server {
				said = "> " + said
			}
			play(s, said)
		}
		s.Answer(spell("Q commit"))
		if v := s.End(); v.Over == "" {
			s.Restore()
		}
		for _, p := range s.prepared {
			if len(p.effects) > effectsMax {
				t.Errorf("%d effects of a prepared statement are remembered", len(p.effects))
			}
		}
	})
}

// TestLostSavepoint: a transaction that had failed is lost too, and a client that wants to go back to a savepoint is told to repeat it.
func TestLostSavepoint(t *testing.T) {
	s := NewSession()
	play(s, "Q begin | > C | > Z T | Q savepoint a | > C | > Z T | Q insert | > E 23505 | > Z E")
	s.End()
	if left, tell := s.Answer(spell("Q rollback to a")); len(left) > 0 || read(tell) != "40001, ZE" {
		t.Errorf("the client gets %q, the next server %q", read(tell), read(left))
	}
}

// TestCancel: a statement that was cancelled at a server which had died already is not sent to the next one.
func TestCancel(t *testing.T) {
	s := NewSession()
	play(s, "Q begin | > C | > Z T | Q delete"+stops)
	s.Cancel()
	if v := s.End(); v.Again != nil || read(v.Tell) != "40001, ZE" {
		t.Errorf("sent again as %q; the client gets %q", read(v.Again), read(v.Tell))
	}
}
