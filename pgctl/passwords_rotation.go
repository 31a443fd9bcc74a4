// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// The server certificate and the passwords of pgquorum's two roles, the replication role and the local superuser, are
// derived from a secret of the cluster. Each rotation of that secret begins a generation. The primary changes the
// passwords, and they reach the other nodes through WAL, so a node's data may still have those of an earlier one. Each
// node therefore finds out the generation in its data, and a standby logs in with that of its upstream, the server that
// it streams from.

// Passwords are those of our roles in one generation of keys (PROTOCOL 9.14).
type Passwords struct {
	Generation         uint64
	Replication, Local Secret
}

// keyState is how far Postgres has followed a change of the Credentials.
type keyState struct {
	local  atomic.Pointer[Secret]      // the local role's password, as last seen in the data; nil: not seen
	loaded atomic.Pointer[Credentials] // whose certificate was last reloaded
}

// localPassword is the password that the local role most likely has.
func (p *Postgres) localPassword() Secret {
	if p.opt.InPlace != nil { // the user's rules may ask for it
		line, _, _ := strings.Cut(proc.Getenv(p.opt.Env, "POSTGRES_PASSWORD"), "\n") // initdb has read no more
		return Secret(strings.TrimRight(line, "\r"))
	}
	if seen := p.keys.local.Load(); seen != nil {
		return *seen
	}
	return p.creds().Local
}

// UseUpstreamKeys makes WAL receivers log in with the password of a generation, or with the present one if that is not
// known. One that streams is not disturbed.
func (p *Postgres) UseUpstreamKeys(generation uint64) error {
	c := p.creds()
	password := c.Replication
	for _, g := range c.Generations {
		if g.Generation == generation {
			password = g.Replication
		}
	}
	return p.fencer.file.SetPassword(string(password))
}

// KeysInData returns the generation of the replication role's password in the data, or zero if it is of none.
func (p *Postgres) KeysInData(ctx context.Context) (generation uint64, err error) {
	const stored = "(SELECT coalesce(max(rolpassword), '') FROM pg_authid WHERE rolname = %s)"
	out, err := p.queryPooled(ctx, forMonitoring, fmt.Sprintf("SELECT "+stored+", "+stored, conf.QuoteLiteral(p.opt.ReplUser), conf.QuoteLiteral(conf.LocalRole)))
	if err != nil {
		return 0, fmt.Errorf("compare the passwords of the cluster's roles: %w", err)
	}
	for _, g := range p.creds().Generations {
		if verifierMatches(out[0][0][0], g.Replication) {
			generation = g.Generation
		}
		if verifierMatches(out[0][0][1], g.Local) {
			p.keys.local.Store(&g.Local)
		}
	}
	return generation, nil
}

// ErrBusy means that Postgres is being started or stopped, or does not run.
var ErrBusy = errors.New("postgres is starting or stopping")

// ReloadCertificate makes Postgres present the certificate of the present Credentials to new connections.
func (p *Postgres) ReloadCertificate() error {
	c := p.credentials.Load()
	if c == p.keys.loaded.Load() {
		return nil
	}
	if !p.lifecycleMu.TryLock() { // a start could read the new certificate with the old key
		return ErrBusy
	}
	defer p.lifecycleMu.Unlock()
	if !p.Running() || !fsinfo.HasEntry(p.dataFile("postmaster.pid")) { // before it has that file, a SIGHUP could kill it
		return ErrBusy
	}
	err := p.config.WriteCertificate(c.certificate())
	if err == nil {
		err = p.signalReload()
	}
	if err != nil {
		return fmt.Errorf("reload the certificate: %w", err)
	}
	p.keys.loaded.Store(c)
	return nil
}
