// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
)

// sequenceTables are what the statements of a sequence use. A row of checked fails at its commit.
const sequenceTables = `
	create table rows (token int, side text default current_setting('test.side'));
	create view sums as select sum(token) from rows;
	create sequence numbers;
	create table checked (token int);
	create function refuse() returns trigger language plpgsql as 'begin raise ''refused''; end';
	create constraint trigger refuse after insert on checked initially deferred for each row execute function refuse()`

// statements take a token as $1, which identifies their rows. They fail in every phase: parse, plan, execution and
// commit.
var statements = []struct {
	weight int
	sql    string
}{
	{12, "select $1::int"},
	{3, "select $1::int from generate_series(1, 3)"},
	{1, "select $1::int, repeat('x', 40000)"},
	{8, "insert into rows values ($1::int)"},
	{1, "copy (select 'out') to stdout"},
	{1, ""},
	{2, "selec"},
	{2, "select $1::int / 0"},
	{2, "select $1::int + 0 / (i - 2) from generate_series(1, 3) i"},
	{1, "insert into checked values ($1::int)"},
	{6, "begin"},
	{5, "commit"},
	{4, "rollback"},
	{1, "savepoint s"},
	{1, "rollback to s"},
	{1, "release s"},
	{1, "set test.value = 'v#'"},
	{2, "show test.value"},
}

// heldStatements make, show and release state that a new server lacks. A number in a result would be taken for a token.
var heldStatements = []string{
	"declare c cursor with hold for select 'n' || generate_series(1, 9)", "fetch c", "close c", "close all",
	"prepare s as select 'seven'", "execute s", "deallocate s",
	"listen l", "unlisten *", "select 'n' || count(*) from pg_listening_channels()",
	"select pg_advisory_lock_shared(1)", "select pg_advisory_unlock_all()",
	"select 'n' || count(*) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()",
	"create temp table t ()", "select 'n' || count(*) from t", "drop table t",
	"select set_config('test.value', 'v' || #, false)", "select 'create temp table', lower('LISTEN')",
	"select nextval('numbers') > 0", "select lastval() > 0",
	"select pg_advisory_unlock_all(); close all; unlisten *; reset all", // asyncpg's pool
}

// releaseHeld releases whatever heldStatements hold, except for the prepared statement.
const releaseHeld = "close all; unlisten *; select pg_advisory_unlock_all(); discard temp"

// request is a client's message.
type request struct {
	pgproto3.FrontendMessage
	token int // that its rows and inserts have
}

// sequence generates random batches of messages. It does not know the responses, so many are invalid in context.
type sequence struct {
	rng     *rand.Rand
	holds   bool      // it draws heldStatements too
	token   int       // the last one
	script  []string  // the rest of an ordinary transaction
	commits bool      // the last batch has ended one
	batch   []request // that is being made
	rest    []request // the data of a COPY, which begin the next batch
}

func pick[T any](rng *rand.Rand, all ...T) T { return all[rng.IntN(len(all))] }

func (s *sequence) add(all ...pgproto3.FrontendMessage) {
	for _, m := range all {
		s.batch = append(s.batch, request{m, s.token})
	}
}

func (s *sequence) statement() string {
	if s.holds && s.rng.IntN(10) == 0 {
		return strings.ReplaceAll(pick(s.rng, heldStatements...), "#", strconv.Itoa(s.token))
	}
	sum := 0
	for _, st := range statements {
		sum += st.weight
	}
	for i, n := 0, s.rng.IntN(sum); ; i++ {
		if n -= statements[i].weight; n < 0 {
			return strings.ReplaceAll(statements[i].sql, "#", strconv.Itoa(s.token))
		}
	}
}

func (s *sequence) query() *pgproto3.Query {
	s.token++
	sql := s.statement()
	if more := s.statement(); s.rng.IntN(6) == 0 && more != sql {
		sql += "; " + more
	}
	return &pgproto3.Query{String: strings.ReplaceAll(sql, "$1", strconv.Itoa(s.token))}
}

func (s *sequence) parse(name, sql string) *pgproto3.Parse {
	return &pgproto3.Parse{Name: name, Query: sql, ParameterOIDs: []uint32{23}}
}

func (s *sequence) bind(portal, name string) *pgproto3.Bind {
	s.token++
	return &pgproto3.Bind{DestinationPortal: portal, PreparedStatement: name, Parameters: [][]byte{[]byte(strconv.Itoa(s.token))}}
}

// next is what a client sends before it waits for all answers.
func (s *sequence) next() []request {
	s.batch, s.rest, s.commits = s.rest, nil, false
	if s.batch == nil && (len(s.script) > 0 || s.rng.IntN(6) == 0) {
		return s.ordinary()
	}
	for n := pick(s.rng, 1, 1, 2, 3, 5); n > 0 && s.rest == nil; n-- {
		s.phrase()
	}
	if s.rest == nil && s.rng.IntN(3) > 0 {
		if _, simple := s.batch[len(s.batch)-1].FrontendMessage.(*pgproto3.Query); !simple || s.rng.IntN(2) == 0 {
			s.add(&pgproto3.Sync{})
		}
	}
	switch s.batch[len(s.batch)-1].FrontendMessage.(type) {
	case *pgproto3.Query, *pgproto3.Sync, *pgproto3.FunctionCall:
	default:
		s.add(&pgproto3.Flush{})
	}
	return s.batch
}

// ordinary returns the next batch of a transaction that writes, as applications send them. Chance would make too few.
func (s *sequence) ordinary() []request {
	if len(s.script) == 0 {
		write := pick(s.rng, "insert into rows values ($1::int)", "insert into rows values ($1::int)", "insert into rows values ($1::int) returning token",
			"insert into rows values ($1::int) returning token, repeat('x', 40000)", "insert into checked values ($1::int) returning token",
			"insert into rows select $1::int / i from generate_series(0, 1) i returning token", "delete from checked where token = $1::int")
		s.script = pick(s.rng, []string{write}, []string{write}, []string{"begin", write, "commit"}, []string{"begin", "savepoint s", write, "commit"})
	}
	if s.rng.IntN(2) == 0 {
		s.token++
		s.add(&pgproto3.Query{String: strings.ReplaceAll(s.script[0], "$1", strconv.Itoa(s.token))}, &pgproto3.Flush{})
		s.script = s.script[1:]
	} else {
		for n := pick(s.rng, 1, 1, len(s.script)); n > 0; n, s.script = n-1, s.script[1:] {
			s.add(s.parse("", s.script[0]))
			s.add(s.bind("", ""), &pgproto3.Describe{ObjectType: 'P'}, &pgproto3.Execute{})
		}
		s.add(&pgproto3.Sync{})
	}
	s.commits = len(s.script) == 0
	return s.batch
}

// phrase adds messages that drivers send together, or a single one.
func (s *sequence) phrase() {
	name, portal := pick(s.rng, "", "", "a", "b"), pick(s.rng, "", "", "", "p")
	switch n := s.rng.IntN(40); {
	case n < 9:
		s.add(s.query())
	case n < 11: // a failed transaction binds these only without parameters
		s.token++
		s.add(&pgproto3.Parse{Query: pick(s.rng, "begin", "commit", "rollback")}, &pgproto3.Bind{}, &pgproto3.Execute{})
	case n < 20:
		s.add(s.parse(name, s.statement()))
		fallthrough
	case n < 23:
		if s.add(s.bind(portal, name)); s.rng.IntN(2) == 0 {
			s.add(&pgproto3.Describe{ObjectType: 'P', Name: portal})
		}
		s.add(&pgproto3.Execute{Portal: portal, MaxRows: pick[uint32](s.rng, 0, 0, 2)})
	case n < 24: // never the portal without a name, which may be what a simple query has left when it failed
		s.add(&pgproto3.Execute{Portal: "p"})
	case n < 27:
		s.add(s.parse(name, s.statement()))
		fallthrough
	case n < 28:
		s.add(&pgproto3.Describe{ObjectType: 'S', Name: name})
	case n < 29:
		s.add(s.bind(portal, name))
	case n < 31:
		s.add(pick(s.rng, &pgproto3.Close{ObjectType: 'S', Name: name}, &pgproto3.Close{ObjectType: 'P', Name: portal}))
	case n < 34:
		s.add(&pgproto3.Sync{})
	case n < 36:
		s.add(pick[pgproto3.FrontendMessage](s.rng, &pgproto3.Flush{}, &pgproto3.Flush{}, &pgproto3.CopyDone{}, &pgproto3.CopyData{Data: []byte("0\n")}))
	case n < 38:
		const int4pl, int4div = 177, 154
		s.token++
		s.add(&pgproto3.FunctionCall{Function: pick[uint32](s.rng, int4pl, int4pl, int4div), Arguments: [][]byte{[]byte(strconv.Itoa(s.token)), []byte("0")}})
	default:
		s.copyIn()
	}
}

// copyIn adds a COPY FROM STDIN, which may fail before it asks for data, before it reads them, at a row, or by the
// client's wish.
func (s *sequence) copyIn() {
	sql := "copy " + pick(s.rng, "rows (token)", "rows (token)", "rows (token)", "rows (token)", "nowhere", "sums") + " from stdin"
	noise := func() {
		for range pick(s.rng, 0, 0, 0, 1, 2) {
			s.add(pick[pgproto3.FrontendMessage](s.rng, &pgproto3.Sync{}, &pgproto3.Flush{}))
		}
	}
	simple := s.rng.IntN(2) == 0
	if s.token++; simple {
		s.add(&pgproto3.Query{String: sql})
	} else {
		s.add(s.parse("", sql), s.bind("", ""), &pgproto3.Execute{}, pick[pgproto3.FrontendMessage](s.rng, &pgproto3.Sync{}, &pgproto3.Flush{}))
	}
	asked := len(s.batch)
	noise()
	s.add(&pgproto3.CopyData{Data: fmt.Appendf(nil, "%d\n", s.token)})
	switch noise(); s.rng.IntN(8) {
	case 0:
		s.add(&pgproto3.CopyFail{Message: "no"})
	case 1:
		s.add(&pgproto3.CopyData{Data: []byte("no number\n")}, &pgproto3.CopyDone{})
	default:
		s.add(&pgproto3.CopyDone{})
	}
	if !simple { // also because the unnamed statement is a COPY, and nothing else may run it
		s.add(&pgproto3.Sync{}, &pgproto3.Close{ObjectType: 'S'}, &pgproto3.Sync{})
	}
	if s.rng.IntN(2) == 0 { // the client waits until it is asked for the data
		s.batch, s.rest = s.batch[:asked:asked], s.batch[asked:]
	}
}
