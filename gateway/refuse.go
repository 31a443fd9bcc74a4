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
	codeCannotConnectNow     = "57P03" // cannot_connect_now: drivers retry later
	codeTooManyConnections   = "53300" // too_many_connections
	codeInvalidAuthorization = "28000" // invalid_authorization_specification
	refuseTimeout            = 2 * time.Second
	maxStartupRequests       = 3 // GSSENCRequest, SSLRequest, StartupMessage
)

// refuse sends a FATAL error to a client whose first packet was already read. It declines TLS, because a client reads
// an error only after that: by default it continues in plaintext, sending just its startup parameters. Meanwhile the
// client counts against the preStartup limit.
func (g *Gateway) refuse(client net.Conn, first []byte, code, message string) {
	g.preStartup.Add(client)
	defer g.preStartup.Remove(client)
	if client.SetDeadline(time.Now().Add(refuseTimeout)) != nil {
		return
	}
	b := pgproto3.NewBackend(io.MultiReader(bytes.NewReader(first), client), client)
	for range maxStartupRequests {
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
			_ = b.Flush() // best effort
			return
		default: // a CancelRequest has no response
			return
		}
	}
}

// requireTLS returns the client's first packet if it starts TLS. Otherwise it rejects the client, and returns nil. A
// CancelRequest may be plaintext, as most drivers send it.
func (g *Gateway) requireTLS(ctx context.Context, client *net.TCPConn, first []byte) []byte {
	if binary.BigEndian.Uint32(first[4:]) == pgsession.GSSRequest { // an SSLRequest may follow
		if _, err := client.Write([]byte{'N'}); err != nil {
			return nil
		}
		if first = g.readStartupPacket(ctx, client); first == nil {
			return nil
		}
	}
	if code := binary.BigEndian.Uint32(first[4:]); first[0] == pgsession.DirectTLS || code == pgsession.TLSRequest || code == pgsession.CancelRequest {
		return first
	}
	g.opt.Log.Info("client rejected", "address", client.RemoteAddr().String(), "reason", "it does not use TLS")
	g.refuse(client, first, codeInvalidAuthorization, "this gateway requires TLS: connect with sslmode=require")
	return nil
}
