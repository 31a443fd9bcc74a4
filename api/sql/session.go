// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"errors"
	"fmt"
	"net"
	"reflect"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster/store"
	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// The server's side of the PostgreSQL protocol, as far as psql and drivers need it to call a function of this package.
// There are no transactions: BEGIN, COMMIT and SET are accepted and do nothing, except for client_encoding. The session
// therefore always reports itself idle.

const bytesMax = 40 << 10 // must fit a store value with every quote and backslash doubled

// SQLSTATEs.
const (
	codeSyntax = "42601"
	codeFailed = "55000" // object not in prerequisite state
)

// session is one client connection. It may use the simple query protocol, like psql and dblink, or the extended one.
type session struct {
	s        *Server
	b        *pgproto3.Backend
	user     string
	encoding string
	prepared map[string]*query
	portals  map[string]*query
	skipping bool // after an error: messages are discarded until Sync
}

// query is an executable statement. Without a function it is a no-op.
type query struct {
	*function
	statement statement
	values    []value
	formats   []int16 // of the columns; none: text
}

// serve serves a client until it disconnects.
func (s *Server) serve(c net.Conn) {
	n := &session{s: s, b: pgproto3.NewBackend(c, c), prepared: map[string]*query{}, portals: map[string]*query{}}
	n.b.SetMaxBodyLen(bytesMax)
	if !n.startup(c, isTrustedPeer(c)) {
		return
	}
	for {
		m, err := n.b.Receive()
		if _, large := errors.AsType[*pgproto3.ExceededMaxBodyLenErr](err); large {
			why := fmt.Sprintf("the request is too large: the limit is %s, and %s for a value in the store", bytesize.Format(bytesMax), bytesize.Format(store.MaxValue))
			n.b.Send(&pgproto3.ErrorResponse{Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: "54000", Message: why})
			_ = n.b.Flush()
			discardInput(c)
		}
		if err != nil {
			return
		}
		if _, ends := m.(*pgproto3.Terminate); ends || n.handleMessage(m) != nil {
			return
		}
	}
}

// discardInput reads until the client pauses. libpq would report a failed write, and not the error that came before.
func discardInput(c net.Conn) {
	buffer := make([]byte, 32<<10)
	for end := time.Now().Add(5 * time.Second); time.Now().Before(end); {
		_ = c.SetReadDeadline(time.Now().Add(250 * time.Millisecond))
		if _, err := c.Read(buffer); err != nil {
			return
		}
	}
}

// startup handles the startup phase. The user name is only logged: peer credentials decide access, and welcome is their
// verdict. A client that is not welcome is told so after its startup message.
func (n *session) startup(c net.Conn, welcome bool) bool {
	for {
		m, err := n.b.ReceiveStartupMessage()
		if err != nil {
			return false
		}
		switch m := m.(type) {
		case *pgproto3.SSLRequest, *pgproto3.GSSEncRequest:
			if _, err := c.Write([]byte{'N'}); err != nil { // no encryption; the client goes on without it
				return false
			}
		case *pgproto3.StartupMessage:
			if !welcome {
				n.b.Send(&pgproto3.ErrorResponse{Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: "28000", Message: "this socket is for root and the postgres user only"})
				_ = n.b.Flush()
				return false
			}
			n.user = m.Parameters["user"]
			n.b.Send(&pgproto3.AuthenticationOk{})
			for _, kv := range [][2]string{
				{"server_version", "15.0 (pgquorum " + n.s.opt.Node.View().Version + ")"}, {"server_encoding", "UTF8"},
				{"DateStyle", "ISO, MDY"}, {"IntervalStyle", "postgres"}, {"TimeZone", "UTC"}, {"integer_datetimes", "on"}, {"standard_conforming_strings", "on"},
			} {
				n.b.Send(&pgproto3.ParameterStatus{Name: kv[0], Value: kv[1]})
			}
			n.setEncoding(m.Parameters["client_encoding"])
			return n.ready() == nil
		default: // a CancelRequest: a command cannot be taken back, and nothing else takes long
			return false
		}
	}
}

func (n *session) ready() error {
	n.skipping = false
	n.b.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	return n.b.Flush()
}

// setEncoding sets client_encoding.
func (n *session) setEncoding(name string) {
	if name == "" {
		name = "UTF8"
	}
	n.encoding = strings.ToUpper(name)
	n.b.Send(&pgproto3.ParameterStatus{Name: "client_encoding", Value: n.encoding})
}

func (n *session) unicode() bool {
	return n.encoding == "UTF8" || n.encoding == "UTF-8" || n.encoding == "SQL_ASCII"
}

// transcode replaces non-ASCII characters, unless the client uses UTF8.
func (n *session) transcode(text []byte) []byte {
	if n.unicode() {
		return text
	}
	out := make([]byte, 0, len(text))
	for _, r := range string(text) {
		if r >= utf8.RuneSelf {
			r = '?'
		}
		out = append(out, byte(r))
	}
	return out
}

// handleMessage handles one frontend message.
func (n *session) handleMessage(m pgproto3.FrontendMessage) error {
	switch m := m.(type) {
	case *pgproto3.Query:
		q, err := prepare(m.String)
		if err == nil {
			q, err = q.bind(&pgproto3.Bind{})
		}
		if err != nil {
			n.fail(codeSyntax, err)
		} else if rows, ok := n.run(q); ok {
			if q.function != nil {
				n.describe(q)
			}
			n.send(q, rows)
		}
		return n.ready()
	case *pgproto3.Sync:
		return n.ready()
	case *pgproto3.Flush:
		return n.b.Flush()
	}
	if !n.skipping {
		n.handleExtended(m)
	}
	return nil
}

// handleExtended handles the extended query protocol. Responses are flushed at Sync.
func (n *session) handleExtended(m pgproto3.FrontendMessage) {
	switch m := m.(type) {
	case *pgproto3.Parse:
		q, err := prepare(m.Query)
		if err != nil {
			n.fail(codeSyntax, err)
			return
		}
		n.prepared[m.Name] = q
		n.b.Send(&pgproto3.ParseComplete{})
	case *pgproto3.Bind:
		q, err := n.prepared[m.PreparedStatement].bind(m)
		if err != nil {
			n.fail(codeSyntax, err)
			return
		}
		n.portals[m.DestinationPortal] = q
		n.b.Send(&pgproto3.BindComplete{})
	case *pgproto3.Describe:
		q := n.portals[m.Name]
		if m.ObjectType == 'S' {
			q = n.prepared[m.Name]
		}
		if q == nil {
			n.fail(codeSyntax, fmt.Errorf("prepared statement %q does not exist", m.Name))
			return
		}
		if m.ObjectType == 'S' {
			n.b.Send(&pgproto3.ParameterDescription{ParameterOIDs: q.parameters()})
		}
		if q.function == nil {
			n.b.Send(&pgproto3.NoData{})
			return
		}
		n.describe(q)
	case *pgproto3.Execute:
		q := n.portals[m.Portal]
		if q == nil {
			n.fail(codeSyntax, fmt.Errorf("portal %q does not exist", m.Portal))
		} else if rows, ok := n.run(q); ok {
			n.send(q, rows)
		}
	case *pgproto3.Close:
		delete(map[byte]map[string]*query{'S': n.prepared, 'P': n.portals}[m.ObjectType], m.Name)
		n.b.Send(&pgproto3.CloseComplete{})
	default:
		n.fail(codeSyntax, errStatement)
	}
}

func (n *session) fail(code string, err error) {
	n.skipping = true
	e := &pgproto3.ErrorResponse{Severity: "ERROR", SeverityUnlocalized: "ERROR", Code: code, Message: string(n.transcode([]byte(err.Error())))}
	if code == codeSyntax {
		e.Hint = help()
	}
	n.b.Send(e)
}

// prepare parses a statement, and resolves its function.
func prepare(text string) (*query, error) {
	s, err := parse(text)
	if err != nil || s.function == "" {
		return &query{statement: s}, err
	}
	f, err := resolveFunction(s)
	return &query{function: f, statement: s, values: s.values}, err
}

// parameters returns the statement's parameter types, all of which are text.
func (q *query) parameters() []uint32 {
	var out []uint32
	for _, v := range q.statement.values {
		for len(out) < v.parameter {
			out = append(out, oids["text"])
		}
	}
	return out
}

// bind returns a copy of the statement with its parameters bound.
func (q *query) bind(m *pgproto3.Bind) (*query, error) {
	if q == nil {
		return nil, fmt.Errorf("prepared statement %q does not exist", m.PreparedStatement)
	}
	if needed := len(q.parameters()); needed != len(m.Parameters) {
		return nil, fmt.Errorf("the statement requires %d parameters, but %d were supplied", needed, len(m.Parameters))
	}
	bound := *q
	bound.formats, bound.values = m.ResultFormatCodes, nil
	for _, v := range q.statement.values {
		if v.parameter > 0 {
			p := m.Parameters[v.parameter-1]
			v = value{text: string(p), null: p == nil}
		}
		bound.values = append(bound.values, v)
	}
	return &bound, nil
}

// binary reports whether the client wants a column in binary format. A single format code applies to all columns.
func (q *query) binary(column int) bool {
	if len(q.formats) == 1 {
		column = 0
	}
	return column < len(q.formats) && q.formats[column] == pgproto3.BinaryFormat
}

func (n *session) describe(q *query) {
	d := &pgproto3.RowDescription{}
	for i, c := range q.columns {
		f := pgproto3.FieldDescription{Name: []byte(c.name), DataTypeOID: oids[c.kind], DataTypeSize: -1, TypeModifier: -1}
		if q.binary(i) {
			f.Format = pgproto3.BinaryFormat
		}
		d.Fields = append(d.Fields, f)
	}
	n.b.Send(d)
}

// run executes a statement.
func (n *session) run(q *query) (rows any, ok bool) {
	if q.statement.encoding != "" {
		n.setEncoding(q.statement.encoding)
	}
	if q.function == nil {
		return nil, true
	}
	if q.needsUTF8 && !n.unicode() {
		n.fail(codeFailed, fmt.Errorf("the store requires UTF8, but this client or database uses %s", n.encoding))
		return nil, false
	}
	rows, err := q.rows(n.s, n.user, q.values)
	if err != nil {
		n.fail(codeFailed, err)
	}
	return rows, err == nil
}

// send sends the rows and CommandComplete.
func (n *session) send(q *query, rows any) {
	switch {
	case q.statement.noopTag != "":
		n.b.Send(&pgproto3.CommandComplete{CommandTag: []byte(q.statement.noopTag)})
		return
	case q.function == nil:
		n.b.Send(&pgproto3.EmptyQueryResponse{})
		return
	}
	list := reflect.ValueOf(rows)
	for i := range list.Len() {
		var values [][]byte
		for j, c := range q.columns {
			v := c.value(list.Index(i), q.binary(j))
			if v != nil && !q.binary(j) {
				v = n.transcode(v)
			}
			values = append(values, v)
		}
		n.b.Send(&pgproto3.DataRow{Values: values})
	}
	n.b.Send(&pgproto3.CommandComplete{CommandTag: fmt.Appendf(nil, "SELECT %d", list.Len())})
}
