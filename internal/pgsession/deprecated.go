// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package pgsession

import (
	"context"
	"net"
)

// Deprecated: Use [Client.Authenticate].
func (c *Client) Admit(ctx context.Context, raw net.Conn, verifier func(user string) (Verifier, error)) (*Server, error) {
	return c.Authenticate(ctx, raw, verifier)
}

// Deprecated: Use [Client.MidMessage].
func (c Client) Cut() bool { return c.MidMessage() }

// Deprecated: Use [Client.MayRetry].
func (c *Client) MayTry(err error, reconnecting bool) bool { return c.MayRetry(err, reconnecting) }

// Deprecated: Use [Client.CanReauthenticate].
func (c *Client) Repeatable() bool { return c.CanReauthenticate() }

// Deprecated: Use [Client.Reauthenticate].
func (c *Client) Return(ctx context.Context, raw net.Conn) (*Server, error) {
	return c.Reauthenticate(ctx, raw)
}

// Deprecated: Use [Client.Parameter].
func (c *Client) Setting(name string) string { return c.Parameter(name) }

// Deprecated: Use [Conn.MidMessage].
func (c *Conn) Cut() bool { return c.MidMessage() }

// Deprecated: Use [Server.MidMessage].
func (s Server) Cut() bool { return s.MidMessage() }

// Deprecated: Use [Session.Intercept].
func (s *Session) Answer(b []byte) ([]byte, []byte) { return s.Intercept(b) }

// Deprecated: Use [Session.Pin].
func (s *Session) Bind(why string) { s.Pin(why) }

// Deprecated: Use [Session.CompareParameters].
func (s *Session) Compare(now map[string]string) ([]byte, string) { return s.CompareParameters(now) }

// Deprecated: Use [Session.InDoubt].
func (s *Session) Doubtful() bool { return s.InDoubt() }

// Deprecated: Use [Session.ServerLost].
func (s *Session) End() Verdict { return s.ServerLost() }

// Deprecated: Use [Session.TrackBackend].
func (s *Session) Hear(b []byte) []byte { return s.TrackBackend(b) }

// Deprecated: Use [Session.SetParameters].
func (s *Session) Know(reported map[string]string) { s.SetParameters(reported) }

// Deprecated: Use [Session.LastFatal].
func (s *Session) Last() []byte { return s.LastFatal() }

// Deprecated: Use [Session.Replay].
func (s *Session) Make(b *Server) error { return s.Replay(b) }

// Deprecated: Use [Session.MustIntercept].
func (s *Session) Mute() bool { return s.MustIntercept() }

// Deprecated: Use [Session.Ended].
func (s *Session) Over() bool { return s.Ended() }

// Deprecated: Use [Session.RestoreSteps].
func (s *Session) Restore() ([][]byte, bool) { return s.RestoreSteps() }

// Deprecated: Use [Session.TrackFrontend].
func (s *Session) Send(b []byte) { s.TrackFrontend(b) }

// Deprecated: Use [Client.ReadCatalogAside]. This always declines, as it did for a busy session.
func (s *Session) RefreshCatalog(*Catalog, func(*Catalog, error)) []byte { return nil }
