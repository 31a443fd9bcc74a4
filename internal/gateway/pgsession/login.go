// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
)

// What a client's first message can be, by the number after its length.
const (
	CancelRequest = 80877102
	TLSRequest    = 80877103
	GSSRequest    = 80877104
)

// DirectTLS is the first byte of a client that begins with TLS at once.
const DirectTLS = 0x16

const startupMax = 10000 // bytes, as in Postgres

// Client is one that has said who it is.
type Client struct {
	*Conn
	Cancel []byte // it asks to cancel the statement of the session with this key, and nothing else
	// CancelKey is with what it will ask so: its first server's process id, by which clients know their own notifications, and a secret as long
	// as that server's.
	CancelKey []byte
	// Asked is called when the client is asked for its password, and what it returns when that is there. Nil: nobody wants to know.
	Asked func() (answered func())

	hello    []byte // its first message, which every server gets
	secure   bool   // it uses TLS, so the way to the server has to
	binding  []byte
	cluster  *x509.CertPool // the authority of the servers' certificates
	verifier Verifier
	key      []byte // logs in for it; nil: its login cannot be repeated
	asked    bool   // it takes part in a login that has not ended
	last     []byte // the end of that, if it has proved who it is
}

// Server is a connection to a Postgres in which a client is logged in.
type Server struct {
	*Conn
	Key      []byte            // to cancel a statement
	Reported map[string]string // settings

	cert       *x509.Certificate // that it has shown; nil: no TLS
	negotiated bool              // it has said which version of the protocol it speaks
	admitted   bool              // it is genuine, and has let the client in
}

// Refused is a login that the server has refused.
type Refused struct{ Message []byte }

func (r *Refused) Error() string { return field(r.Message[headerSize:], 'M') }

// Code is the error's SQLSTATE.
func (r *Refused) Code() string { return field(r.Message[headerSize:], 'C') }

// Greet hears who a client is. Its first message was read before. It encrypts the connection if the client wants that.
// The RootCAs of conf are the authority of the servers.
func Greet(ctx context.Context, client net.Conn, first []byte, conf *tls.Config) (*Client, error) {
	raw := &again{client, first}
	c := &Client{Conn: &Conn{Conn: raw}}
	for range 3 { // one request for GSS, one for TLS, and then the message itself
		body, err := c.startup()
		if err != nil {
			return nil, err
		}
		if body[0] == DirectTLS {
			if err := c.encrypt(ctx, &again{raw, body}, conf); err != nil {
				return nil, err
			}
			continue
		}
		switch binary.BigEndian.Uint32(body[4:]) {
		case TLSRequest:
			if _, err := c.Write([]byte{'S'}); err != nil {
				return nil, err
			}
			if err := c.encrypt(ctx, raw, conf); err != nil {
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
			if c.hello = body; !c.secure {
				c.Conn.Conn = client
			}
			return c, nil
		}
	}
	return nil, errMessage
}

// startup reads a message of those that have no type; of a client that begins with TLS at once, only the beginning.
func (c *Client) startup() ([]byte, error) {
	head := make([]byte, 8)
	if _, err := io.ReadFull(c.Conn.Conn, head); err != nil || head[0] == DirectTLS && !c.secure {
		return head, err
	}
	n := int(binary.BigEndian.Uint32(head))
	if n < len(head) || n > startupMax {
		return nil, errMessage
	}
	body := make([]byte, n)
	copy(body, head)
	_, err := io.ReadFull(c.Conn.Conn, body[len(head):])
	return body, err
}

// again returns what was read before.
type again struct {
	net.Conn
	read []byte
}

func (a *again) Read(b []byte) (int, error) {
	if len(a.read) == 0 {
		return a.Conn.Read(b)
	}
	n := copy(b, a.read)
	a.read = a.read[n:]
	return n, nil
}

func (c *Client) encrypt(ctx context.Context, raw net.Conn, conf *tls.Config) error {
	t := tls.Server(raw, conf)
	if err := t.HandshakeContext(ctx); err != nil {
		return err
	}
	cert, err := x509.ParseCertificate(conf.Certificates[0].Certificate[0])
	if err != nil {
		return err
	}
	c.Conn.Conn, c.secure, c.binding, c.cluster = t, true, Binding(cert), conf.RootCAs
	return nil
}

// Setting is what the client's first message says, such as its user.
func (c *Client) Setting(name string) string {
	words := strings.Split(string(c.hello[8:]), "\x00")
	for i := 0; i+1 < len(words); i += 2 {
		if words[i] == name {
			return words[i+1]
		}
	}
	return ""
}

// Repeatable reports whether Return can log the client in again.
func (c *Client) Repeatable() bool { return c.key != nil }

// MayTry reports whether the same login may be tried again after an error: the server did not refuse the client, but ended or was starting,
// and the client will not be asked anything twice. A server without a free connection is tried again only for a session that returns.
func (c *Client) MayTry(err error, returns bool) bool {
	var no *Refused
	return (!c.asked || c.last != nil) && (!errors.As(err, &no) || slices.Contains([]string{"57P01", "57P02", "57P03"}, no.Code()) || returns && no.Code() == "53300")
}

// Fail sends the client an error that ends its session.
func (c *Client) Fail(code, message string) { _, _ = c.Write(errorOf("FATAL", code, message)) }

// Admit logs a client in for the first time. verifier finds what Postgres stores of a user's password. Every server gets to see the
// client's own way to log in, and decides by its pg_hba.conf.
func (c *Client) Admit(ctx context.Context, raw net.Conn, verifier func(user string) (Verifier, error)) (*Server, error) {
	return c.enter(ctx, raw, &greeting{client: c, ask: verifier, out: c.last})
}

// Return logs the client in again, at another server. The client does not notice.
func (c *Client) Return(ctx context.Context, raw net.Conn) (*Server, error) {
	return c.enter(ctx, raw, nil)
}

// greeting is a first login, in which the client takes part.
type greeting struct {
	client *Client
	ask    func(string) (Verifier, error)
	out    []byte // not sent yet
}

func (c *Client) enter(ctx context.Context, raw net.Conn, g *greeting) (*Server, error) {
	s := &Server{Conn: &Conn{Conn: raw}, Reported: map[string]string{}}
	l := &Login{Verifier: c.verifier, Key: c.key}
	if c.secure {
		var err error
		if l.Binding, err = s.encrypt(ctx, raw); err != nil {
			return nil, err
		}
	}
	if _, err := s.Write(c.hello); err != nil {
		return nil, err
	}
	for {
		b, part, err := s.Next()
		if err != nil || part {
			return nil, errors.Join(err, errMessage)
		}
		ready := false
		each(b, func(m message) {
			if err == nil && !ready {
				ready, err = s.greets(bytes.Clone(m.all), l, c, g)
			}
		})
		if err != nil || ready {
			return s, err
		}
	}
}

// encrypt takes any certificate to which a login can be bound. Whether the server is genuine is decided during the login: see genuine.
func (s *Server) encrypt(ctx context.Context, raw net.Conn) (binding []byte, err error) {
	if _, err := raw.Write(binary.BigEndian.AppendUint32([]byte{0, 0, 0, 8}, TLSRequest)); err != nil {
		return nil, err
	}
	var yes [1]byte
	if _, err := io.ReadFull(raw, yes[:]); err != nil {
		return nil, err
	}
	if yes[0] != 'S' {
		// After this code, and no other, JDBC and asyncpg try again without TLS if they may.
		return nil, &Refused{errorOf("FATAL", "28000", "the server has no TLS, and the client uses it")}
	}
	t := tls.Client(raw, &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS12}) //nolint:gosec // as said above
	if err := t.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	s.Conn.Conn, s.cert = t, t.ConnectionState().PeerCertificates[0]
	if binding = Binding(s.cert); binding == nil { // who stands between would choose such a one, and pass the login on
		return nil, refusal("", errors.New("a login cannot be bound to the server's certificate, because its signature has no digest"))
	}
	return binding, nil
}

// genuine says why a server must not get a client's password or session (PROTOCOL 16.10). A login with SCRAM is bound to the server's
// certificate, and only who knows the password's verifier can finish it. For other logins, the certificate has to be the cluster's.
func (s *Server) genuine(l *Login, c *Client) error {
	if l.Key != nil && !l.proved {
		return refusal("", errors.New("the server has not shown that it knows the password"))
	}
	if l.Key != nil || s.cert == nil {
		return nil
	}
	if _, err := s.cert.Verify(x509.VerifyOptions{Roots: c.cluster, CurrentTime: s.cert.NotBefore}); err != nil {
		return refusal("", errors.New("the server's certificate is not the cluster's: on this port of the gateway, that needs a login with SCRAM; "+
			"the port two higher (5434) takes every login"))
	}
	return nil
}

// greets takes a message of a server that does not know yet who the client is, or has just learned it.
func (s *Server) greets(all []byte, l *Login, c *Client, g *greeting) (ready bool, err error) {
	body := all[headerSize:]
	switch {
	case all[0] == 'E':
		return false, &Refused{all}
	case all[0] == 'R':
		return false, s.asks(all, l, c, g)
	case all[0] == 'v' && !s.negotiated:
		if s.negotiated = true; c.last != nil { // the client has heard that from an earlier server, and takes it only once
			return false, nil
		}
	case !s.admitted: // a false server may skip the login, or talk for ever
		return false, refusal("", errMessage)
	}
	switch all[0] {
	case 'K':
		if s.Key = body; g != nil {
			c.CancelKey = slices.Clone(body)
			_, _ = rand.Read(c.CancelKey[min(4, len(body)):])
			all = encode('K', c.CancelKey)
		}
	case 'S':
		name, rest := cut(body)
		s.Reported[name] = text(rest)
	}
	if g == nil {
		return all[0] == 'Z', nil
	}
	if g.out = append(g.out, all...); all[0] != 'Z' {
		return false, nil
	}
	c.asked = false
	_, err = c.Write(g.out)
	return true, err
}

// asks answers the server's question who the client is.
func (s *Server) asks(all []byte, l *Login, c *Client, g *greeting) error {
	var m pgproto3.FrontendMessage
	body, user := all[headerSize:], c.Setting("user")
	if len(body) < 4 {
		return errMessage
	}
	switch binary.BigEndian.Uint32(body) {
	case pgproto3.AuthTypeOk:
		if err := s.genuine(l, c); err != nil {
			return err
		}
		if s.admitted = true; g != nil {
			g.out = append(g.out, all...)
		}
		return nil
	case pgproto3.AuthTypeSASL:
		if g != nil && c.last == nil {
			if err := g.check(); err != nil {
				return err
			}
			l.Verifier, l.Key = c.verifier, c.key
		}
		mechanism, first, err := l.Begin(strings.Split(strings.Trim(string(body[4:]), "\x00"), "\x00"))
		if err != nil {
			return refusal(user, err)
		}
		m = &pgproto3.SASLInitialResponse{AuthMechanism: mechanism, Data: first}
	case pgproto3.AuthTypeSASLContinue:
		proof, err := l.Prove(body[4:])
		if err != nil {
			return refusal(user, err)
		}
		m = &pgproto3.SASLResponse{Data: proof}
	case pgproto3.AuthTypeSASLFinal:
		if err := l.Check(body[4:]); err != nil {
			return refusal(user, err)
		}
		return nil
	default:
		return s.relays(all, l, c, g)
	}
	b, err := m.Encode(nil)
	if err == nil {
		_, err = s.Write(b)
	}
	return err
}

// relays passes on a question for a password in another form. The client answers itself.
func (s *Server) relays(all []byte, l *Login, c *Client, g *greeting) error {
	if g == nil || c.last != nil {
		return errors.New("the server wants another login than the last one")
	}
	if err := s.genuine(l, c); err != nil {
		return err
	}
	if _, err := c.Write(append(g.out, all...)); err != nil {
		return err
	}
	g.out = nil
	answer, err := c.password()
	if err == nil {
		_, err = s.Write(answer)
	}
	return err
}

// check is the client's login with SCRAM. Its proof reveals the key that opens the server.
func (g *greeting) check() error {
	c, user := g.client, g.client.Setting("user")
	v, err := g.ask(user)
	if err != nil {
		return err
	}
	check := &Check{Verifier: v, Binding: c.binding}
	b, err := (&pgproto3.AuthenticationSASL{AuthMechanisms: check.Mechanisms()}).Encode(g.out)
	if err != nil {
		return err
	}
	g.out = nil
	if _, err := c.Write(b); err != nil {
		return err
	}
	answer, err := c.password()
	if err != nil {
		return err
	}
	var first pgproto3.SASLInitialResponse
	if err := first.Decode(answer[headerSize:]); err != nil {
		return errors.Join(errMessage, err)
	}
	challenge, err := check.Begin(first.AuthMechanism, first.Data)
	if err != nil {
		return refusal(user, err)
	}
	if b, err = (&pgproto3.AuthenticationSASLContinue{Data: challenge}).Encode(nil); err == nil {
		_, err = c.Write(b)
	}
	if err != nil {
		return err
	}
	if answer, err = c.password(); err != nil {
		return err
	}
	last, key, err := check.End(answer[headerSize:])
	if err != nil {
		return refusal(user, err)
	}
	c.verifier, c.key = v, key
	c.last, err = (&pgproto3.AuthenticationSASLFinal{Data: last}).Encode(nil)
	c.last = slices.Clip(c.last)
	g.out = c.last
	return err
}

// refusal is what Postgres answers to a wrong password. Another try would end in the same way.
func refusal(user string, err error) error {
	if errors.Is(err, ErrPassword) {
		return &Refused{errorOf("FATAL", "28P01", fmt.Sprintf("password authentication failed for user %q", user))}
	}
	return &Refused{errorOf("FATAL", "08P01", err.Error())}
}

// password reads the client's answer to a question of the login.
func (c *Client) password() ([]byte, error) {
	c.asked = true
	if c.Asked != nil {
		defer c.Asked()()
	}
	b, part, err := c.Next()
	if err != nil || part || b[0] != 'p' {
		return nil, errors.Join(err, errMessage)
	}
	return bytes.Clone(first(b).all), nil
}
