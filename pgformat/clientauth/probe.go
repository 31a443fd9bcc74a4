// SPDX-License-Identifier: Apache-2.0

package clientauth

import (
	"errors"
	"fmt"
	"io"

	"github.com/jackc/pgx/v5/pgproto3"
)

// An open port does not show that a client could log in: the server may be starting, have no connection left, or reject
// everybody. A "probe" finds that out without credentials. It begins a login, and hangs up when it is asked for a
// password.

// ProbeRole is the role of every login that is only begun, here and at a node's own socket. It does not exist.
const ProbeRole = "pgquorum_probe"

// probeDatabase admits nobody, even if somebody creates the role.
const probeDatabase = "template0"

// ProbeRule is the line of pg_hba.conf with which a server asks Probe for a password, whatever the user's rules are.
const ProbeRule = "host " + probeDatabase + " " + ProbeRole + " all scram-sha-256\n"

const maxProbeAnswer = 4 << 10 // bytes

// Probe begins a login on a new connection, and returns an error unless the server asks for a password. PostgreSQL does not
// log a client that hangs up then.
func Probe(server io.ReadWriter) error {
	frontend := pgproto3.NewFrontend(server, server)
	frontend.SetMaxBodyLen(maxProbeAnswer)
	frontend.Send(&pgproto3.StartupMessage{
		ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": ProbeRole, "database": probeDatabase},
	})
	if err := frontend.Flush(); err != nil {
		return err
	}
	answer, err := frontend.Receive()
	if err != nil {
		return fmt.Errorf("the server has not answered a login: %w", err)
	}
	if refusal, refused := answer.(*pgproto3.ErrorResponse); refused {
		return errors.New("FATAL:  " + refusal.Message)
	}
	return nil
}
