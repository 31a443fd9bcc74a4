// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"encoding/binary"
	"net"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// ReadLocalStartup reads a client's StartupMessage or CancelRequest as Postgres does on a Unix socket, where it declines
// encryption. The login is nil for a CancelRequest.
func ReadLocalStartup(client net.Conn) (packet []byte, login *clientauth.Login, err error) {
	c := &Client{Conn: &Conn{Conn: client}}
	for range 3 { // GSSENCRequest, SSLRequest, StartupMessage
		packet, err = c.readStartupPacket()
		if err != nil {
			return nil, nil, err
		}
		if packet[0] == DirectTLS {
			break
		}
		switch binary.BigEndian.Uint32(packet[4:]) {
		case TLSRequest, GSSRequest:
			_, _ = client.Write([]byte{'N'}) // the next read reports a failure
		case CancelRequest:
			return packet, nil, nil
		default:
			c.startupMessage = packet
			request, err := c.HBARequest()
			return packet, request.Login, err
		}
	}
	return nil, nil, errProtocol
}
