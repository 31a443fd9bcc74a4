// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// TestContractSalts: a gateway can show every name the salt that Postgres shows it, so that comparing them reveals no role.
func TestContractSalts(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("n", 0x13)
	w.sql(n, `SET password_encryption = 'scram-sha-256'; CREATE ROLE app LOGIN PASSWORD 'x'; CREATE ROLE idle PASSWORD 'x'; CREATE ROLE bare LOGIN;
		CREATE ROLE expired LOGIN PASSWORD 'x' VALID UNTIL '2001-01-01'`)
	for _, user := range []string{"app", "idle", "bare", "expired", "nobody"} {
		verifier, salt, err := n.LoginSecret(w.ctx, user)
		iterations, salt, _ := strings.Cut(salt, ":")
		if shown := shownSalt(w, n, user); err != nil || (verifier != "") != (user == "app") || !strings.HasSuffix(shown, ",s="+salt+",i="+iterations) {
			t.Errorf("%s: %q, %s:%s, %v; Postgres shows %s", user, verifier, iterations, salt, err, shown)
		}
	}
}

// shownSalt returns the server-first-message of a SCRAM login.
func shownSalt(w *testCluster, n *node, user string) string {
	c, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", n.Port()))
	w.must(err)
	defer c.Close()
	client := pgproto3.NewFrontend(c, c)
	var answer pgproto3.BackendMessage
	for _, m := range []pgproto3.FrontendMessage{
		&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersionNumber, Parameters: map[string]string{"user": user, "database": "postgres"}},
		&pgproto3.SASLInitialResponse{AuthMechanism: "SCRAM-SHA-256", Data: []byte("n,,n=,r=nonce")},
	} {
		client.Send(m)
		w.must(client.Flush())
		answer, err = client.Receive()
		w.must(err)
	}
	if first, ok := answer.(*pgproto3.AuthenticationSASLContinue); ok {
		return string(first.Data)
	}
	return fmt.Sprintf("%#v", answer)
}
