// SPDX-License-Identifier: Apache-2.0

package rewindrelay

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// pg_rewind fetches files with a prepared statement, but the source here is a WAL sender, which takes only simple
// queries. So Parse and Bind are answered locally, and put the parameters into the statement's text. Describe runs it
// with LIMIT 0. Execute runs it as a binary COPY, which gives a simple query the binary rows that pg_rewind expects.

// translator knows as much of the protocol as pg_rewind uses. Anything else ends the session, and so does any error of
// the source: pg_rewind survives none.
type translator struct {
	client     *pgproto3.Backend
	source     *pgproto3.Frontend
	omit       Omit
	statements map[string]string // the text of each prepared statement, by name
	portal     string            // the last bound statement, with its parameters
}

func serve(client io.ReadWriter, source *pgconn.HijackedConn, omit Omit) error {
	t := translator{client: pgproto3.NewBackend(client, client), source: source.Frontend, omit: omit, statements: map[string]string{}}
	if _, err := t.client.ReceiveStartupMessage(); err != nil {
		return err
	}
	t.client.Send(&pgproto3.AuthenticationOk{})
	for name, value := range source.ParameterStatuses {
		t.client.Send(&pgproto3.ParameterStatus{Name: name, Value: value})
	}
	err := t.handle(&pgproto3.Sync{})
	for err == nil {
		var m pgproto3.FrontendMessage
		if m, err = t.client.Receive(); err != nil {
			break
		}
		if _, last := m.(*pgproto3.Terminate); last {
			t.source.Send(m)
			return t.source.Flush()
		}
		err = t.handle(m)
	}
	return err
}

func (t *translator) handle(m pgproto3.FrontendMessage) (err error) {
	switch m := m.(type) {
	case *pgproto3.Query:
		forward := t.forward
		if listsFiles(m.String) {
			forward = t.forwardFile
		}
		if err := t.query(m.String, forward); err != nil {
			return err
		}
		return t.handle(&pgproto3.Sync{})
	case *pgproto3.Parse:
		t.statements[m.Name] = m.Query
		t.client.Send(&pgproto3.ParseComplete{})
	case *pgproto3.Bind:
		t.portal, err = bind(t.statements[m.PreparedStatement], m)
		t.client.Send(&pgproto3.BindComplete{})
	case *pgproto3.Describe:
		return t.query("SELECT * FROM ("+t.portal+") portal LIMIT 0", t.forwardDescription)
	case *pgproto3.Execute: // a binary cursor would write the whole result to the source's disk first
		return t.query("COPY ("+t.portal+") TO STDOUT (FORMAT binary)", t.forwardCopy)
	case *pgproto3.Sync:
		return t.forward(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	default:
		return fmt.Errorf("unexpected message %T", m)
	}
	return err
}

// query runs a simple query on the source, and passes each message of the response to f.
func (t *translator) query(sql string, f func(pgproto3.BackendMessage) error) error {
	t.source.Send(&pgproto3.Query{String: sql})
	err := t.source.Flush()
	for err == nil {
		var m pgproto3.BackendMessage
		if m, err = t.source.Receive(); err != nil {
			break
		}
		switch m := m.(type) {
		case *pgproto3.ReadyForQuery:
			return nil
		case *pgproto3.ErrorResponse:
			return errors.Join(pgconn.ErrorResponseToPgError(m), t.forward(m))
		case *pgproto3.CopyInResponse:
			return errors.New("unexpected COPY FROM STDIN")
		default:
			err = f(m)
		}
	}
	return err
}

func (t *translator) forward(m pgproto3.BackendMessage) error {
	t.client.Send(m)
	return t.client.Flush()
}

func (t *translator) forwardFile(m pgproto3.BackendMessage) error {
	if t.omit.hides(m) {
		return nil
	}
	return t.forward(m)
}

func (t *translator) forwardDescription(m pgproto3.BackendMessage) error {
	d, ok := m.(*pgproto3.RowDescription)
	if !ok {
		return nil
	}
	for i := range d.Fields {
		d.Fields[i].Format = pgproto3.BinaryFormat
	}
	return t.forward(d)
}

// What precedes the first row of a binary COPY, and follows the last.
const copyHeader, copyTrailer = "PGCOPY\n\xff\r\n\x00" + "\x00\x00\x00\x00" + "\x00\x00\x00\x00", "\xff\xff"

// forwardCopy turns a binary COPY into a result. Each of its messages is one row, in the layout of a DataRow.
func (t *translator) forwardCopy(m pgproto3.BackendMessage) error {
	switch m := m.(type) {
	case *pgproto3.CopyData:
		data := bytes.TrimPrefix(m.Data, []byte(copyHeader))
		if string(data) == copyTrailer {
			return nil
		}
		var row pgproto3.DataRow
		if err := row.Decode(data); err != nil {
			return err
		}
		return t.forward(&row)
	case *pgproto3.CommandComplete:
		return t.forward(m)
	}
	return nil
}

// placeholder needs no lexer: the statements of pg_rewind have no other dollar signs.
var placeholder = regexp.MustCompile(`\$[1-9]\d*`)

// bind writes the parameters into a statement, as literals.
func bind(sql string, b *pgproto3.Bind) (string, error) {
	if slices.Contains(b.ParameterFormatCodes, pgproto3.BinaryFormat) || !slices.Equal(b.ResultFormatCodes, []int16{pgproto3.BinaryFormat}) {
		return "", errors.New("only text parameters and binary results are supported")
	}
	return placeholder.ReplaceAllStringFunc(sql, func(name string) string {
		switch n, err := strconv.Atoi(name[1:]); {
		case err != nil || n > len(b.Parameters):
			return name // the source reports it
		case b.Parameters[n-1] == nil:
			return "NULL"
		default:
			return conf.QuoteLiteral(string(b.Parameters[n-1]))
		}
	}), nil
}
