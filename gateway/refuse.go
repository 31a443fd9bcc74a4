// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/internal/gateway/pgsession"
)

const (
	cannotConnect = "57P03" // what Postgres says while it starts: drivers try again later
	noRoom        = "53300" // what it says when there are too many connections
	notAllowed    = "28000" // what it says to clients without TLS where pg_hba.conf wants that
	refuseLimit   = 2 * time.Second
	requestsMax   = 3 // one for GSS, one for TLS, and the greeting
)

// refuse tells a client why it gets no server. Its first bytes were read before. A client that asks for TLS is told that there is
// none, because only after that can it read an error: by default it goes on in the clear, with no more than its name. One that does not
// is like one that is silent.
func (g *Gateway) refuse(client net.Conn, first []byte, code, message string) {
	g.silent.Add(client)
	defer g.silent.Remove(client)
	if client.SetDeadline(time.Now().Add(refuseLimit)) != nil {
		return
	}
	b := pgproto3.NewBackend(io.MultiReader(bytes.NewReader(first), client), client)
	for range requestsMax {
		m, err := b.ReceiveStartupMessage()
		if err != nil {
			return
		}
		switch m.(type) {
		case *pgproto3.SSLRequest, *pgproto3.GSSEncRequest:
			if _, err := client.Write([]byte{'N'}); err != nil {
				return
			}
		case *pgproto3.StartupMessage:
			b.Send(&pgproto3.ErrorResponse{
				Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: code, Message: message,
			})
			_ = b.Flush() // it is gone, or reads this
			return
		default: // a request to cancel a statement gets no answer
			return
		}
	}
}

// secured refuses a client that does not begin with TLS, and returns nil. A request to cancel a statement may come in the clear, as most
// drivers send it.
func (g *Gateway) secured(ctx context.Context, client *net.TCPConn, first []byte) []byte {
	if binary.BigEndian.Uint32(first[4:]) == pgsession.GSSRequest { // the next one may be for TLS
		if _, err := client.Write([]byte{'N'}); err != nil {
			return nil
		}
		if first = g.hear(ctx, client); first == nil {
			return nil
		}
	}
	if code := binary.BigEndian.Uint32(first[4:]); first[0] == pgsession.DirectTLS || code == pgsession.TLSRequest || code == pgsession.CancelRequest {
		return first
	}
	g.opt.Log.Info("a client was refused", "address", client.RemoteAddr().String(), "reason", "it does not use TLS")
	g.refuse(client, first, notAllowed, "this gateway takes only clients that use TLS: connect with sslmode=require")
	return nil
}
