// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/internal/rawconn"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// Request codes that take the place of the protocol version in a startup packet.
const (
	CancelRequest = 80877102
	TLSRequest    = 80877103
	GSSRequest    = 80877104
)

// DirectTLS is the first byte from a client that uses direct TLS negotiation.
const DirectTLS = 0x16

const maxStartupPacket = 10000 // bytes, as in Postgres

// Client is a client connection whose startup packet has been read.
type Client struct {
	*Conn
	Cancel []byte // the key of a CancelRequest; if set, there is no session
	// CancelKey is the BackendKeyData given to the client: the PID of its first backend, by which clients recognise
	// their own notifications, and a random secret as long as that backend's.
	CancelKey []byte
	// Relayed gives the client its backend's own key instead, because its CancelRequests go straight to the server.
	Relayed bool
	// Asked, if set, is called when the client is asked for its password. Its result is called once the password
	// arrives.
	Asked func() (answered func())
	// Responded, if set, is called after each response of a server during a login. An error ends the login.
	Responded func() error
	// CurrentCA, if set, returns the cluster's CAs whenever a server is verified: a session may outlive those of its
	// handshake.
	CurrentCA func() *x509.CertPool
	// NodeVouches, if set, reports whether a node says that its Postgres has this certificate, which is the user's own.
	NodeVouches func(*x509.Certificate) bool

	startupMessage []byte // the StartupMessage, replayed to every server
	usesTLS        bool   // the client uses TLS, so server connections must too
	binding        []byte
	clusterCA      *x509.CertPool // verifies the servers' certificates
	verifier       Verifier
	clientKey      []byte // the SCRAM ClientKey; nil: the login cannot be repeated
	checkedKey     []byte // the same from CheckPassword, until a server asks for it
	authenticating bool   // the client is in the middle of an authentication exchange
	saslFinal      []byte // AuthenticationSASLFinal, once the client has authenticated
}

// ReadStartup reads a client's StartupMessage or CancelRequest, and negotiates TLS if requested. first is the packet already
// read. conf.RootCAs verify the servers.
func ReadStartup(ctx context.Context, client net.Conn, first []byte, conf *tls.Config) (*Client, error) {
	raw := &prefixedConn{client, first}
	c := &Client{Conn: &Conn{Conn: raw}}
	for range 3 { // GSSENCRequest, SSLRequest, StartupMessage
		body, err := c.readStartupPacket()
		if err != nil {
			return nil, err
		}
		if body[0] == DirectTLS {
			if err := c.acceptTLS(ctx, &prefixedConn{raw, body}, conf); err != nil {
				return nil, err
			}
			continue
		}
		switch binary.BigEndian.Uint32(body[4:]) {
		case TLSRequest:
			if _, err := c.Write([]byte{'S'}); err != nil {
				return nil, err
			}
			if err := c.acceptTLS(ctx, raw, conf); err != nil {
				return nil, err
			}
		case GSSRequest:
			if _, err := c.Write([]byte{'N'}); err != nil {
				return nil, err
			}
		case CancelRequest:
			c.Cancel = body[8:]
			return c, nil
		default:
			c.startupMessage = body
			if !c.usesTLS {
				c.Conn.Conn = client
			} else {
				c.socket, _ = client.(*rawconn.Conn)
			}
			return c, nil
		}
	}
	return nil, errProtocol
}

// readStartupPacket reads an untyped startup packet, or only the first bytes of a direct TLS handshake.
func (c *Client) readStartupPacket() ([]byte, error) {
	head := make([]byte, 8)
	if _, err := io.ReadFull(c.Conn.Conn, head); err != nil || (head[0] == DirectTLS && !c.usesTLS) {
		return head, err
	}
	n := int(binary.BigEndian.Uint32(head))
	if n < len(head) || n > maxStartupPacket {
		return nil, errProtocol
	}
	body := make([]byte, n)
	copy(body, head)
	_, err := io.ReadFull(c.Conn.Conn, body[len(head):])
	return body, err
}

// prefixedConn replays bytes that were already read.
type prefixedConn struct {
	net.Conn
	read []byte
}

func (a *prefixedConn) Read(b []byte) (int, error) {
	if len(a.read) == 0 {
		return a.Conn.Read(b)
	}
	n := copy(b, a.read)
	a.read = a.read[n:]
	return n, nil
}

func (c *Client) acceptTLS(ctx context.Context, raw net.Conn, conf *tls.Config) error {
	t := tls.Server(raw, conf)
	if err := t.HandshakeContext(ctx); err != nil {
		return err
	}
	cert, err := x509.ParseCertificate(conf.Certificates[0].Certificate[0])
	if err != nil {
		return err
	}
	c.Conn.Conn, c.usesTLS, c.binding, c.clusterCA = t, true, ChannelBinding(cert), conf.RootCAs
	return nil
}

// Parameter returns a parameter of the StartupMessage, such as user.
func (c *Client) Parameter(name string) string {
	words := strings.Split(string(c.startupMessage[8:]), "\x00")
	for i := 0; i+1 < len(words); i += 2 {
		if words[i] == name {
			return words[i+1]
		}
	}
	return ""
}

// HBARequest returns what Postgres will match against pg_hba.conf, except for the address. It refuses a StartupMessage
// that Postgres might read differently.
func (c *Client) HBARequest() (clientauth.Request, error) {
	r := clientauth.Request{Encryption: clientauth.Plain}
	if c.usesTLS {
		r.Encryption = clientauth.TLS
	}
	if binary.BigEndian.Uint16(c.startupMessage[4:]) != 3 {
		return r, Refusal("0A000", "unsupported frontend protocol: the gateway supports version 3")
	}
	names := []string{"user", "database", "replication"}
	user, database, replication := c.Parameter(names[0]), c.Parameter(names[1]), c.Parameter(names[2])
	for pair := range slices.Chunk(strings.Split(string(c.startupMessage[8:]), "\x00"), 2) {
		if i := slices.Index(names, pair[0]); i >= 0 && pair[len(pair)-1] != []string{user, database, replication}[i] {
			return r, Refusal("08P01", "invalid startup packet: it has two values for "+pair[0])
		}
	}
	truncated := func(name string) []byte { return []byte(name[:min(len(name), NameMax)]) }
	flag := strings.ToLower(replication) // Postgres takes any prefix of a boolean, and refuses what is none
	physical := flag == "1" || flag == "on" || (flag != "" && (strings.HasPrefix("true", flag) || strings.HasPrefix("yes", flag)))
	r.Login = &clientauth.Login{User: truncated(user), Database: truncated(cmp.Or(database, user)), Physical: physical}
	return r, nil
}
