// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"net"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

const (
	codeCannotConnectNow     = "57P03" // cannot_connect_now: drivers retry later
	codeTooManyConnections   = "53300" // too_many_connections
	codeInvalidAuthorization = "28000" // invalid_authorization_specification
	refuseTimeout            = 2 * time.Second
)

// refuse sends a FATAL error to a client whose first packet was already read. Like Postgres, it first accepts TLS.
// Meanwhile the client counts against the preStartup limit.
func (g *Gateway) refuse(ctx context.Context, client net.Conn, first []byte, code, message string) {
	g.preStartup.Add(client)
	defer g.preStartup.Remove(client)
	conf, err := g.refusalTLSConfig(ctx)
	if err != nil || client.SetDeadline(time.Now().Add(refuseTimeout)) != nil {
		return
	}
	if c, err := pgsession.ReadStartup(ctx, client, first, g.handshakeConfig(conf)); err == nil && c.Cancel == nil { // a CancelRequest has no response
		c.Fail(code, message)
	}
}

// refusalTLSConfig returns the cluster's certificate for clients if the gateway has ever had it. Otherwise it makes one up,
// which is enough for clients that do not verify it.
func (g *Gateway) refusalTLSConfig(ctx context.Context) (*tls.Config, error) {
	g.mu.Lock()
	// known means that some node has reported, so there is one to ask for the certificate. refusalTLS is the last one
	// that was fetched.
	_, known := g.m.keepsSessions()
	conf := g.refusalTLS
	g.mu.Unlock()
	if known {
		ctx, cancel := context.WithTimeout(ctx, refuseTimeout/10)
		defer cancel()
		if current, err := g.clientTLSConfig(ctx); err == nil {
			return current, nil
		}
	}
	if conf != nil {
		return conf, nil
	}
	return selfSignedTLSConfig()
}

var selfSignedTLSConfig = sync.OnceValues(func() (*tls.Config, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	cert := &x509.Certificate{Subject: pkix.Name{CommonName: "pgquorum gateway without a server"}, NotAfter: time.Now().AddDate(100, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, cert, cert, key.Public(), key)
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}, MinVersion: tls.VersionTLS12, NextProtos: []string{"postgresql"},
	}, err
})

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
	g.refuse(ctx, client, first, codeInvalidAuthorization, "this gateway requires TLS: connect with sslmode=require")
	return nil
}
