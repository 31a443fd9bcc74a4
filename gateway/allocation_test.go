// SPDX-License-Identifier: Apache-2.0

// Under the race detector, sync.Pool drops buffers on purpose.
//go:build !race

package gateway

import (
	"io"
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// exchange is a request and its response, both encoded.
type exchange struct{ request, response []byte }

func encodeMessages(all ...pgproto3.Message) (b []byte) {
	for _, m := range all {
		b, _ = m.Encode(b)
	}
	return b
}

// plainExchanges are transactions of plain statements, as drivers send them.
func plainExchanges() map[string][]exchange {
	name := "stmtcache_" + strings.Repeat("0", 48) // as long as pgx's
	columns := &pgproto3.RowDescription{Fields: []pgproto3.FieldDescription{{Name: []byte("a")}}}
	row, done := &pgproto3.DataRow{Values: [][]byte{make([]byte, 1000)}}, &pgproto3.CommandComplete{CommandTag: []byte("SELECT 1")}
	simple := func(sql string, status byte) exchange {
		return exchange{encodeMessages(&pgproto3.Query{String: sql}), encodeMessages(columns, row, done, &pgproto3.ReadyForQuery{TxStatus: status})}
	}
	bound := func(name string, status byte) exchange {
		return exchange{
			encodeMessages(&pgproto3.Bind{PreparedStatement: name}, &pgproto3.Describe{ObjectType: 'P'}, &pgproto3.Execute{}, &pgproto3.Sync{}),
			encodeMessages(&pgproto3.BindComplete{}, columns, row, done, &pgproto3.ReadyForQuery{TxStatus: status}),
		}
	}
	unnamed := func(sql string, status byte) exchange {
		e := bound("", status)
		return exchange{append(encodeMessages(&pgproto3.Parse{Query: sql}), e.request...), append(encodeMessages(&pgproto3.ParseComplete{}), e.response...)}
	}
	const read, write = "SELECT abalance FROM pgbench_accounts WHERE aid = 1;", "UPDATE pgbench_accounts SET abalance = abalance + -1 WHERE aid = 2;"
	return map[string][]exchange{
		"prepare":  {{encodeMessages(&pgproto3.Parse{Name: name, Query: read}, &pgproto3.Sync{}), encodeMessages(&pgproto3.ParseComplete{}, ready)}},
		"simple":   {simple(read, 'I'), simple("BEGIN;", 'T'), simple(write, 'T'), simple("END;", 'I')},
		"extended": {unnamed(read, 'I'), unnamed("BEGIN", 'T'), unnamed(write, 'T'), unnamed("COMMIT", 'I')},
		"prepared": {bound(name, 'I'), simple("begin", 'T'), bound(name, 'T'), simple("commit", 'I')},
	}
}

// TestPlainQueriesAllocateNothing covers the whole path, from socket to socket. It has no TLS: crypto/tls allocates
// once for each read.
func TestPlainQueriesAllocateNothing(t *testing.T) {
	all, buffer := plainExchanges(), make([]byte, 2000)
	pass := func(from, to net.Conn, b []byte) {
		_, _ = from.Write(b)
		if _, err := io.ReadFull(to, buffer[:len(b)]); err != nil || string(buffer[:len(b)]) != string(b) {
			t.Fatalf("%q arrives as %q (%v)", b, buffer[:len(b)], err)
		}
	}
	check := func(path string, client, server net.Conn) {
		run := func(kind string) {
			for _, e := range all[kind] {
				pass(client, server, e.request)
				pass(server, client, e.response)
			}
		}
		run("prepare")
		for _, kind := range []string{"simple", "extended", "prepared"} {
			n := 1.0
			for try := 0; try < 20 && n > 0; try++ { // the links' heartbeats count too, but not in every try
				n = testing.AllocsPerRun(10, func() { run(kind) })
			}
			if n > 0 {
				t.Errorf("%s, %s: %v allocations for four statements", path, kind, n)
			}
		}
	}

	clientEnd, client := connPair(t)
	serverEnd, server := connPair(t)
	go relayAlone(&proxyConn{client: clientEnd, server: serverEnd})
	check("relayed", client, server)

	loggedIn := make(chan net.Conn, 1)
	l := newSessionLab(t, testTimeout, func(_ *pgproto3.Backend, c net.Conn) { loggedIn <- c; <-t.Context().Done() }, nil)
	check("kept", l.login().Conn, <-loggedIn)
	l.waitSession(func(cs *clientSession) bool { return !cs.state.InTransaction() }) // it was tracked to the end
}
