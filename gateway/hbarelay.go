// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"time"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
	"github.com/pgquorum/pgquorum/internal/rawconn"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// Applies pg_hba.conf to the address of a client whose connection is relayed, that is, copied without parsing. The
// rules depend on the user and the database, which encryption hides. So the gateway first asks the server's node
// whether the client could gain anything by the gateway's address, whatever its user and database:
//
//   - If not, encryption passes through.
//   - Otherwise the gateway declines GSSAPI, and terminates TLS itself, so that it can read the StartupMessage.
//
// The "slot" is the client's place among the few logins that may run at once.

// negotiate takes a relayed connection from its first packet to where the client can no longer change what was checked.
// It reports whether the rest is to be relayed; otherwise the connection is over.
func (h *hbaCheck) negotiate(ctx context.Context, packet []byte, slot *loginSlot) bool {
	for range 3 { // GSSENCRequest, SSLRequest, StartupMessage
		kind := requestedEncryption(packet)
		if kind == clientauth.Plain {
			return h.admitPlain(ctx, packet, slot) && h.conn.forward(packet)
		}
		verdict, err := h.ask(ctx, clientauth.Request{Encryption: kind})
		response := []byte{'N'} // declines the encryption, unless the server's response replaces it
		switch {
		case err != nil || (verdict != clientauth.Admitted && kind == clientauth.TLS):
			slot.awaitClient()
			h.terminateTLS(ctx, packet, slot, err)
			return false
		case verdict != clientauth.Admitted: // the gateway cannot terminate GSSAPI encryption
			slot.awaitClient()
		case !h.conn.forward(packet):
			return false
		case packet[0] == pgsession.DirectTLS:
			return true
		default: // if the server declines, other rules apply to what follows
			if _, err := io.ReadFull(h.conn.server, response); err != nil {
				return false
			}
			slot.serverResponded()
		}
		if _, err := h.conn.client.Write(response); err != nil || response[0] != 'N' {
			return err == nil // the server has accepted, or ends with an error
		}
		if packet = h.g.readStartupPacket(ctx, h.conn.client); packet == nil {
			return false
		}
	}
	return false
}

func requestedEncryption(packet []byte) clientauth.Encryption {
	switch code := binary.BigEndian.Uint32(packet[4:]); {
	case packet[0] == pgsession.DirectTLS, code == pgsession.TLSRequest:
		return clientauth.TLS
	case code == pgsession.GSSRequest:
		return clientauth.GSS
	}
	return clientauth.Plain
}

// admitPlain checks an unencrypted StartupMessage. As in Postgres, anybody may send a CancelRequest. It reports whether
// the packet is to be relayed; otherwise the client was refused, or served here.
func (h *hbaCheck) admitPlain(ctx context.Context, packet []byte, slot *loginSlot) bool {
	c, err := pgsession.ReadStartup(ctx, h.conn.client, packet, nil)
	if err != nil || c.Cancel != nil {
		return err == nil
	}
	needsPassword, err := h.judge(ctx, c)
	switch {
	case err != nil:
		h.reject(c, err)
	case needsPassword:
		inTime := time.AfterFunc(authTimeout, h.conn.interrupt).Stop
		defer inTime()
		h.serve(ctx, c, true, slot, inTime)
	default:
		return true
	}
	return false
}

var errHiddenLogin = pgsession.Refusal(codeInvalidAuthorization, "pg_hba.conf restricts your address to some users or databases, which TLS hides from "+
	"a gateway with PGQUORUM_GATEWAY_KEEP=off or of a standby cluster: connect to a node")

// terminateTLS serves a client whose user and database have to be seen, or tells it why it is refused. It logs in like a
// kept session, but ends with its server.
func (h *hbaCheck) terminateTLS(ctx context.Context, first []byte, slot *loginSlot, refused error) {
	g, s := h.g, h.conn
	inTime := time.AfterFunc(authTimeout, s.interrupt).Stop
	defer inTime()
	// The gateway may log a client in only if the nodes allow kept sessions, which stay connected when the primary
	// changes. Otherwise TLS is only set up to say why not, if need be with the last known certificate.
	conf, err := g.clientTLSConfig(ctx)
	mayLogIn := err == nil && g.withTable(func(t *routingTable) bool { yes, _ := t.keepsSessions(); return yes })
	if err != nil {
		if conf, err = g.refusalTLSConfig(ctx); err != nil {
			return
		}
	}
	g.preStartup.Add(s.client) // limits the clients that have not sent their StartupMessage
	c, err := pgsession.ReadStartup(ctx, rawconn.New(s.client), first, g.handshakeConfig(conf))
	g.preStartup.Remove(s.client)
	if err != nil {
		return
	}
	defer func() { _ = c.Close() }()
	if c.Cancel != nil {
		_ = sendCancel(ctx, s.to, c.Cancel, true, serverDialTimeout) // a CancelRequest has no response
		return
	}
	needsPassword := false
	if refused == nil {
		needsPassword, refused = h.judge(ctx, c)
	}
	if refused == nil && !mayLogIn {
		refused = errHiddenLogin
	}
	if refused != nil {
		h.reject(c, refused)
		return
	}
	g.verifyServers(ctx, c, conf)
	h.serve(ctx, c, needsPassword, slot, inTime)
}

// serve logs a client in, stops its timeout with inTime, and passes its messages on until either side ends.
func (h *hbaCheck) serve(ctx context.Context, c *pgsession.Client, needsPassword bool, slot *loginSlot, inTime func() bool) {
	g, s := h.g, h.conn
	c.Relayed = true
	if needsPassword {
		slot.awaitClient()
		err := h.checkPassword(ctx, c)
		if err != nil {
			h.delayRefusal(ctx, err)
			h.reject(c, err)
			return
		}
	}
	server, err := g.authenticate(ctx, c, streamOf(s.server))
	if err != nil {
		h.delayRefusal(ctx, err)
		h.reject(c, err)
		return
	}
	inTime()
	g.logins.complete(s.port)
	slot.finish()
	g.mu.Lock()
	s.claimByPID(server.Key)
	g.mu.Unlock()
	s.duplex(func() { pumpMessages(leasedWriter{server, s}, c.Conn) }, func() {
		pumpMessages(leasedWriter{c, s}, server.Conn)
		_ = c.Close() // sends close_notify
	})
}

func pumpMessages(to io.Writer, from *pgsession.Conn) {
	for {
		b, _, err := from.Next()
		if err == nil {
			_, err = to.Write(b)
		}
		if err != nil {
			return
		}
	}
}

// reject reports a failed login to the client.
func (h *hbaCheck) reject(c *pgsession.Client, err error) {
	if !h.g.sendRefusal(c, err) {
		c.Fail(codeCannotConnectNow, "the gateway cannot accept logins now, try again: "+err.Error())
	}
}

// sendRefusal logs and sends err if it is a refusal of the client, rather than a failure.
func (g *Gateway) sendRefusal(c *pgsession.Client, err error) bool {
	var refused *pgsession.RefusedError
	if !errors.As(err, &refused) {
		return false
	}
	g.opt.Log.Info("client rejected", "address", c.RemoteAddr().String(), "reason", refused.Error())
	_, _ = c.Write(refused.Message)
	return true
}
