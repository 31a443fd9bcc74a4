// SPDX-License-Identifier: Apache-2.0

package gate

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// Postgres does not tell which pg_hba.conf its postmaster has in memory. A "probe" finds out: it begins a login, and
// hangs up at the first answer. A rejection shows that the gate, the file that keeps clients out, is closed. A request
// for a password shows that it is open, and the method of that request can show which version of the rules is in force
// (PROTOCOL 1.10.b).

// probeResponse is the server's first response to a startup packet.
type probeResponse struct {
	kind    byte                   // 'R': an authentication request; 'E': an error
	refusal pgproto3.ErrorResponse // why it refused

	cleartext bool // it asks for the method "password"
}

// ProbeRole is the role that the probe logs in as. It does not exist. The open file must ask it for a password in a
// line before any of the user's, ProbeLine, and the closed file must reject it: otherwise a user's file without a
// line for unix sockets would look closed while it is open.
const (
	ProbeRole = clientauth.ProbeRole
	ProbeLine = "local all " + ProbeRole + " scram-sha-256\n"
)

// VersionLine is a rule by which Confirm tells one version of the user's rules from another. It precedes ProbeLine.
func VersionLine(rules string) string {
	return "local " + versionName(rules) + " " + ProbeRole + " password\n"
}

func versionName(rules string) string {
	return fmt.Sprintf("pgquorum_%08x", crc32.ChecksumIEEE([]byte(rules)))
}

const (
	codeRejected           = "28000" // rejected by a pg_hba.conf rule, or matched by none
	codeTooManyConnections = "53300" // too_many_connections: raised before pg_hba.conf is checked
	codeOutOfMemory        = "53200" // out_of_memory, for a full lock table: may also come first
	maxProbeAnswer         = 64 << 10
)

// rejectedByHBA reports whether this is the refusal of our closed file. A missing role or a wrong password has other
// codes or comes after the file let the connection through.
func (a probeResponse) rejectedByHBA() bool {
	return a.refusal.Code == codeRejected && strings.Contains(a.refusal.Message, "pg_hba.conf")
}

// probe sends a startup packet, reads the server's pg_hba.conf decision, and disconnects. It parses the response
// itself, because a pgproto3.Frontend would allocate 9 kB each time.
func (g *Gate) probe(ctx context.Context) (probeResponse, error) {
	return g.probeDatabase(ctx, "postgres")
}

func (g *Gate) probeDatabase(ctx context.Context, database string) (a probeResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout+g.opt.Doubt)
	defer cancel()
	hello := pgproto3.StartupMessage{
		ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": ProbeRole, "database": database},
	}
	packet, err := hello.Encode(nil)
	if err != nil {
		return a, fmt.Errorf("probe gate: %w", err)
	}
	var d net.Dialer
	c, err := d.DialContext(ctx, "unix", g.opt.Socket)
	if err != nil {
		return a, fmt.Errorf("probe gate: %w", err)
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	if _, err := c.Write(packet); err != nil {
		return a, fmt.Errorf("probe gate: %w", err)
	}
	var head [5]byte
	if _, err := io.ReadFull(c, head[:]); err != nil {
		return a, fmt.Errorf("probe gate: %w", err)
	}
	n := int(binary.BigEndian.Uint32(head[1:])) - 4
	if n < 0 || n > maxProbeAnswer {
		return a, fmt.Errorf("probe gate: answer of %d bytes", n)
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(c, body); err != nil {
		return a, fmt.Errorf("probe gate: %w", err)
	}
	a.kind = head[0]
	if a.kind == 'E' {
		err = a.refusal.Decode(body)
	}
	a.cleartext = a.kind == 'R' && n == 4 && binary.BigEndian.Uint32(body) == pgproto3.AuthTypeCleartextPassword
	return a, err
}

// AwaitReload returns once the postmaster has handled an earlier SIGHUP. It handles signals between any two accepted
// connections, so two SSLRequests suffice, and they need no catalog access.
func (g *Gate) AwaitReload(ctx context.Context) error {
	for range 2 {
		if err := g.sendSSLRequest(ctx); err != nil {
			return fmt.Errorf("probe gate without a login: %w", err)
		}
	}
	return nil
}

func (g *Gate) sendSSLRequest(ctx context.Context) error {
	packet, err := new(pgproto3.SSLRequest).Encode(nil)
	if err != nil {
		return err
	}
	var d net.Dialer
	c, err := d.DialContext(ctx, "unix", g.opt.Socket)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	if _, err = c.Write(packet); err == nil {
		_, err = io.ReadFull(c, packet[:1])
	}
	return err
}
