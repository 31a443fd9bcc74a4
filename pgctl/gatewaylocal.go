// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// A client of the Unix socket beside a standby can be relayed to the primary's node, which connects it to its own
// Postgres (PROTOCOL 16.42). Peer authentication would then see pgquorum's operating system user and not the client's,
// so the relay has to know beforehand whether a login would use it.

// LocalAddress returns where Postgres takes the clients of its own container.
func (c *GatewayClients) LocalAddress() (socket string, port int, err error) {
	if c == nil {
		return "", 0, ErrNotRunning
	}
	s := c.p.supervisor.current()
	if s == nil {
		return "", 0, ErrNotRunning
	}
	dir, port, err := s.address()
	return filepath.Join(dir, ".s.PGSQL."+strconv.Itoa(port)), port, err
}

// UsesPeer reports whether Postgres authenticates a login on its Unix socket by the client's operating system user. That
// holds for every backend that starts before outdated returns true.
func (c *GatewayClients) UsesPeer(ctx context.Context, login *clientauth.Login) (yes bool, outdated func() bool, err error) {
	if c == nil {
		return false, nil, ErrNotRunning
	}
	files, facts := stampedFiles{}, &loginFacts{p: c.p, known: map[string]bool{}}
	yes = facts.login(ctx, clientauth.Request{Login: login}).UsesPeerOnSocket(files, c.p.confFile("pg_hba.conf"))
	if facts.err != nil {
		return false, nil, fmt.Errorf("apply pg_hba.conf: %w", facts.err)
	}
	if c.p.hbaStateOf(ctx, files) != hbaInForce {
		return false, nil, errors.New("apply pg_hba.conf: Postgres has not loaded its latest version")
	}
	return yes, files.changed, nil
}
