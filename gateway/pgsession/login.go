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

	"github.com/pgquorum/pgquorum/internal/rawconn"
)

// Logs a client in so that the gateway can later log in for it at another server, without knowing its password:
//
//  1. The server gets the client's StartupMessage, and chooses the method by its pg_hba.conf.
//  2. If that is SCRAM, the gateway does the exchange with the client itself, with the role's verifier from a node.
//  3. The client's proof and the verifier yield the ClientKey. With that, the gateway answers this server and later
//     ones.
//
// Other methods are relayed, and cannot be repeated. Letters are message types: R is an authentication request, p the
// response to it, E ErrorResponse, v NegotiateProtocolVersion, K BackendKeyData, S ParameterStatus and Z ReadyForQuery.

// Server is a connection to Postgres on behalf of a client.
type Server struct {
	*Conn
	Key      []byte            // BackendKeyData
	Reported map[string]string // ParameterStatus values

	cert          *x509.Certificate // nil: no TLS
	vouched       bool              // a node has vouched for cert
	negotiated    bool              // it has sent NegotiateProtocolVersion
	authenticated bool              // it is verified, and has sent AuthenticationOk
	commits       commitCheck       // whether the session's commits wait for standbys there
	mayBeWeak     bool              // see AllowWeakCommits
}

func (s *Server) recordParameter(body []byte) {
	name, rest := cutCString(body)
	s.Reported[name] = cString(rest)
}

// Encrypted reports whether the connection uses TLS.
func (s *Server) Encrypted() bool { return s.cert != nil }

// RefusedError is an ErrorResponse that rejects a login or the restore of a session.
type RefusedError struct{ Message []byte }

func (r *RefusedError) Error() string { return errorField(r.Message[headerSize:], 'M') }

// Refusal returns a RefusedError of the gateway's own.
func Refusal(code, message string) error { return &RefusedError{encodeError("FATAL", code, message)} }

// Code returns the SQLSTATE.
func (r *RefusedError) Code() string { return errorField(r.Message[headerSize:], 'C') }

// CanReauthenticate reports whether the gateway can log in again without the client.
func (c *Client) CanReauthenticate() bool { return c.clientKey != nil }

// MayRetry reports whether a failed login may be retried: the server was stopping or starting, and the client will not be
// prompted twice. too_many_connections is retried only when a session reconnects.
//
// saslFinal is the last SCRAM message for the client, and is set once that has proved its password.
func (c *Client) MayRetry(err error, reconnecting bool) bool {
	var refused *RefusedError
	return (!c.authenticating || c.saslFinal != nil) && (!errors.As(err, &refused) || slices.Contains([]string{"57P01", "57P02", "57P03"}, refused.Code()) || (reconnecting && refused.Code() == "53300"))
}

// Fail sends the client a FATAL error.
func (c *Client) Fail(code, message string) { _, _ = c.Write(encodeError("FATAL", code, message)) }

// Authenticate performs the client's first login. verifier looks up a role's SCRAM verifier. The server chooses the
// authentication method by its pg_hba.conf.
func (c *Client) Authenticate(ctx context.Context, raw net.Conn, verifier func(user string) (Verifier, error)) (*Server, error) {
	return c.login(ctx, raw, &firstLogin{client: c, lookupVerifier: verifier, out: c.saslFinal})
}

// CheckPassword authenticates a client by SCRAM before its first login, for a server that will ask for nothing. Such a
// login cannot be repeated without the client. Once the client has passed, further calls do nothing.
func (c *Client) CheckPassword(verifier func(user string) (Verifier, error)) error {
	if c.checkedKey != nil {
		return nil
	}
	err := (&firstLogin{client: c, lookupVerifier: verifier}).authenticateSCRAM()
	if err != nil {
		return err
	}
	c.checkedKey, c.clientKey = c.clientKey, nil // with a clientKey, the server has to prove that it knows the password
	return nil
}

// Reauthenticate logs in at another server without involving the client.
func (c *Client) Reauthenticate(ctx context.Context, raw net.Conn) (*Server, error) {
	return c.login(ctx, raw, nil)
}

// firstLogin is the state of a first login, in which the client takes part.
type firstLogin struct {
	client         *Client
	lookupVerifier func(string) (Verifier, error)
	out            []byte // buffered for the client
}

func (c *Client) login(ctx context.Context, raw net.Conn, fl *firstLogin) (*Server, error) {
	s := &Server{Conn: &Conn{Conn: raw, socket: socketBelow(raw)}, Reported: map[string]string{}}
	l := &SCRAMClient{Verifier: c.verifier, Key: c.clientKey}
	if c.usesTLS {
		var err error
		if l.Binding, err = s.startTLS(ctx, raw, c); err != nil {
			return nil, err
		}
	}
	if _, err := s.Write(c.startupMessage); err != nil {
		return nil, err
	}
	for {
		b, part, err := s.Next()
		if err != nil || part {
			return nil, errors.Join(err, errProtocol)
		}
		if err := c.serverResponded(); err != nil {
			return nil, err
		}
		ready := false
		eachMessage(b, func(m message) {
			if err == nil && !ready {
				ready, err = s.handleStartupMessage(bytes.Clone(m.all), l, c, fl)
			}
		})
		if err != nil || ready {
			return s, err
		}
	}
}

func (c *Client) serverResponded() error {
	if c.Responded == nil {
		return nil
	}
	return c.Responded()
}

// StartTLS starts TLS on a new connection to Postgres, whatever its certificate.
func StartTLS(ctx context.Context, raw net.Conn) (*tls.Conn, error) {
	return requestTLS(ctx, raw, func() error { return nil })
}

// serverGroups are Go's default key exchanges. Once they are named, the first flight has a key for X25519, which Postgres 18 takes, in
// place of one for P-384, which costs each login a second round trip.
var serverGroups = []tls.CurveID{
	tls.X25519MLKEM768, tls.SecP256r1MLKEM768, tls.SecP384r1MLKEM1024, tls.X25519, tls.CurveP256, tls.CurveP384, tls.CurveP521,
}

func requestTLS(ctx context.Context, raw net.Conn, responded func() error) (*tls.Conn, error) {
	if _, err := raw.Write(binary.BigEndian.AppendUint32([]byte{0, 0, 0, 8}, TLSRequest)); err != nil {
		return nil, err
	}
	var yes [1]byte
	if _, err := io.ReadFull(raw, yes[:]); err != nil {
		return nil, err
	}
	if err := responded(); err != nil {
		return nil, err
	}
	if yes[0] != 'S' {
		// JDBC and asyncpg fall back to plaintext only after this SQLSTATE.
		return nil, &RefusedError{encodeError("FATAL", "28000", "the client uses TLS, but the server does not support it")}
	}
	t := tls.Client(raw, &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS12, CurvePreferences: serverGroups}) //nolint:gosec // see verifyIdentity
	return t, t.HandshakeContext(ctx)
}

// startTLS starts TLS with any certificate that supports channel binding. verifyIdentity authenticates the server
// during the login.
func (s *Server) startTLS(ctx context.Context, raw net.Conn, c *Client) (binding []byte, err error) {
	t, err := requestTLS(ctx, raw, c.serverResponded)
	if err != nil {
		return nil, err
	}
	s.Conn.Conn, s.cert = t, t.ConnectionState().PeerCertificates[0]
	if direct, isDirect := raw.(*rawconn.Conn); isDirect {
		s.socket = direct
	}
	// A man in the middle would pick such a certificate, and relay the login.
	if binding = ChannelBinding(s.cert); binding == nil {
		return nil, authError("", errors.New("channel binding is impossible: the signature of the server's certificate has no hash algorithm"))
	}
	return binding, nil
}

// verifyIdentity fails if the server must not get the client's password or session (PROTOCOL 16.10). A SCRAM login is
// bound to the server's certificate, and proves that the server has the verifier. Other methods require a certificate
// of the cluster's CA, or one that a node names.
func (s *Server) verifyIdentity(l *SCRAMClient, c *Client) error {
	if l.Key != nil && !l.proved {
		return authError("", errors.New("the server has not proved that it knows the password"))
	}
	if l.Key != nil || s.cert == nil || s.vouched {
		return nil
	}
	roots := c.clusterCA
	if c.CurrentCA != nil {
		roots = c.CurrentCA()
	}
	if _, err := s.cert.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: s.cert.NotBefore}); err == nil {
		return nil
	}
	s.vouched = c.NodeVouches != nil && c.NodeVouches(s.cert)
	if !s.vouched {
		return authError("", errors.New("the server's certificate is neither signed by the cluster's CA nor the one in the primary's ssl_cert_file, "+
			"so this gateway port requires SCRAM: run pgquorum reload, or use the passthrough port (5434)"))
	}
	return nil
}

// handleStartupMessage handles one backend message of the startup phase.
func (s *Server) handleStartupMessage(all []byte, l *SCRAMClient, c *Client, fl *firstLogin) (ready bool, err error) {
	body := all[headerSize:]
	switch {
	case all[0] == 'E':
		return false, &RefusedError{all}
	case all[0] == 'R':
		return false, s.handleAuthRequest(all, l, c, fl)
	case all[0] == 'v' && !s.negotiated:
		s.negotiated = true
		if c.saslFinal != nil { // the client got it from an earlier server, and accepts it only once
			return false, nil
		}
	case !s.authenticated: // a rogue server may skip authentication, or send without end
		return false, authError("", errProtocol)
	}
	switch all[0] {
	case 'K':
		s.Key = body
		// fl is nil in a later login, which the client does not see. A Relayed client sends its CancelRequests straight
		// to the server, and so needs the real key.
		if fl != nil && !c.Relayed { // the client gets a secret of the gateway's, which stays valid on later servers
			c.CancelKey = slices.Clone(body)
			_, _ = rand.Read(c.CancelKey[min(4, len(body)):])
			all = encode('K', c.CancelKey)
		}
	case 'S':
		s.recordParameter(body)
	}
	if fl == nil {
		return all[0] == 'Z', nil
	}
	fl.out = append(fl.out, all...)
	if all[0] != 'Z' {
		return false, nil
	}
	c.authenticating = false
	_, err = c.Write(fl.out)
	return true, err
}

// handleAuthRequest responds to an authentication request from the server.
func (s *Server) handleAuthRequest(all []byte, l *SCRAMClient, c *Client, fl *firstLogin) error {
	var m pgproto3.FrontendMessage
	body, user := all[headerSize:], c.Parameter("user")
	if len(body) < 4 {
		return errProtocol
	}
	switch binary.BigEndian.Uint32(body) {
	case pgproto3.AuthTypeOk:
		if err := s.verifyIdentity(l, c); err != nil {
			return err
		}
		s.authenticated = true
		if fl != nil {
			fl.out = append(fl.out, all...)
		}
		return nil
	case pgproto3.AuthTypeSASL:
		if fl != nil && c.saslFinal == nil {
			if err := fl.authenticateSCRAM(); err != nil {
				return err
			}
			l.Verifier, l.Key = c.verifier, c.clientKey
		}
		// checkedKey is the ClientKey from CheckPassword.
		if l.Key == nil && c.checkedKey != nil { // the rules are changing, and the server asks after all
			c.clientKey = c.checkedKey
			l.Key = c.clientKey
		}
		mechanism, first, err := l.Begin(strings.Split(strings.Trim(string(body[4:]), "\x00"), "\x00"))
		if err != nil {
			return authError(user, err)
		}
		m = &pgproto3.SASLInitialResponse{AuthMechanism: mechanism, Data: first}
	case pgproto3.AuthTypeSASLContinue:
		proof, err := l.Prove(body[4:])
		if err != nil {
			return authError(user, err)
		}
		m = &pgproto3.SASLResponse{Data: proof}
	case pgproto3.AuthTypeSASLFinal:
		if err := l.Check(body[4:]); err != nil {
			return authError(user, err)
		}
		return nil
	default:
		return s.relayAuthRequest(all, l, c, fl)
	}
	b, err := m.Encode(nil)
	if err == nil {
		_, err = s.Write(b)
	}
	return err
}

// relayAuthRequest relays a non-SCRAM authentication request to the client, and the response back.
func (s *Server) relayAuthRequest(all []byte, l *SCRAMClient, c *Client, fl *firstLogin) error {
	if fl == nil || c.saslFinal != nil {
		return errors.New("the server requires a different authentication method than the previous one")
	}
	if err := s.verifyIdentity(l, c); err != nil {
		return err
	}
	if _, err := c.Write(append(fl.out, all...)); err != nil {
		return err
	}
	fl.out = nil
	answer, err := c.readAuthResponse()
	if err == nil {
		_, err = s.Write(answer)
	}
	return err
}

// authenticateSCRAM runs the SCRAM exchange with the client. Its proof yields the ClientKey, with which the gateway
// logs in.
func (fl *firstLogin) authenticateSCRAM() error {
	c, user := fl.client, fl.client.Parameter("user")
	v, err := fl.lookupVerifier(user)
	if err != nil {
		return err
	}
	check := &SCRAMServer{Verifier: v, Binding: c.binding}
	b, err := (&pgproto3.AuthenticationSASL{AuthMechanisms: check.Mechanisms()}).Encode(fl.out)
	if err != nil {
		return err
	}
	fl.out = nil
	if _, err := c.Write(b); err != nil {
		return err
	}
	answer, err := c.readAuthResponse()
	if err != nil {
		return err
	}
	var first pgproto3.SASLInitialResponse
	if err := first.Decode(answer[headerSize:]); err != nil {
		return errors.Join(errProtocol, err)
	}
	challenge, err := check.Begin(first.AuthMechanism, first.Data)
	if err != nil {
		return authError(user, err)
	}
	if b, err = (&pgproto3.AuthenticationSASLContinue{Data: challenge}).Encode(nil); err == nil {
		_, err = c.Write(b)
	}
	if err != nil {
		return err
	}
	if answer, err = c.readAuthResponse(); err != nil {
		return err
	}
	last, key, err := check.End(answer[headerSize:])
	if err != nil {
		return errors.Join(authError(user, err), err) // ErrPassword tells this refusal from a server's
	}
	c.verifier, c.clientKey = v, key
	c.saslFinal, err = (&pgproto3.AuthenticationSASLFinal{Data: last}).Encode(nil)
	c.saslFinal = slices.Clip(c.saslFinal)
	fl.out = c.saslFinal
	return err
}

// authError turns an authentication failure into the error that Postgres would send. It is not retried.
func authError(user string, err error) error {
	if errors.Is(err, ErrPassword) {
		return &RefusedError{encodeError("FATAL", "28P01", fmt.Sprintf("password authentication failed for user %q", user))}
	}
	return &RefusedError{encodeError("FATAL", "08P01", err.Error())}
}

// readAuthResponse reads the client's response to an authentication request.
func (c *Client) readAuthResponse() ([]byte, error) {
	c.authenticating = true
	if c.Asked != nil {
		defer c.Asked()()
	}
	b, part, err := c.Next()
	if err != nil || part || b[0] != 'p' {
		return nil, errors.Join(err, errProtocol)
	}
	return bytes.Clone(firstMessage(b).all), nil
}
