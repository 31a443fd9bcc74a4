// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/password"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// This file reads stored passwords from pg_authid, for two purposes. POSTGRES_PASSWORD counts only at the first
// initialization, so a later difference is reported. And a gateway, pgquorum's proxy for clients, performs SCRAM with a
// client itself, for which it needs the role's verifier.

// scramVerifier is the form in which Postgres stores a password of ours.
func scramVerifier(secret Secret) string { return password.Verifier(string(secret), scramIterations) }

// verifierMatches reports whether Postgres has stored this password in the form that we use.
func verifierMatches(stored string, secret Secret) bool {
	return strings.HasPrefix(stored, fmt.Sprintf("SCRAM-SHA-256$%d:", scramIterations)) && password.Matches(stored, "", string(secret))
}

// SuperuserMismatch compares the superuser in the database with POSTGRES_USER and POSTGRES_PASSWORD. It returns the
// difference and the remedy, or "" if there is none or that cannot be known. It reads the stored password and does not
// try to log in.
func (p *Postgres) SuperuserMismatch(ctx context.Context) (string, error) {
	given, user := password.FromEnv(proc.Getenv(p.opt.Env, "POSTGRES_PASSWORD")), p.opt.Superuser
	if given == "" {
		return "", nil
	}
	out, err := p.queryPooled(ctx, forMonitoring, "SELECT coalesce(rolpassword, '') FROM pg_authid WHERE rolname = "+conf.QuoteLiteral(user))
	switch {
	case err != nil:
		return "", fmt.Errorf("compare the password: %w", err)
	case len(out[0]) == 0:
		return fmt.Sprintf("the database has no user %s (POSTGRES_USER): name the one that it was initialised with, or CREATE ROLE %s", user, conf.QuoteIdent(user)), nil
	case !password.Matches(out[0][0][0], user, given):
		return fmt.Sprintf("POSTGRES_PASSWORD is not the password of user %s: set the old one again, or apply the new one with ALTER ROLE %s PASSWORD '...'",
			user, conf.QuoteIdent(user)), nil
	}
	return "", nil
}

// LoginSecret returns the SCRAM verifier of a role that may log in, or "" if there is none, and for the cluster's roles.
// salt is the "iterations:salt" that Postgres shows to that role's clients, whether or not it exists. A gateway that
// showed another would reveal which roles do.
//
// Lookups run one at a time, and ctx only bounds the wait for the turn. Cancelling a running query would end the
// session; on a slow server each client would then cause another login of ours, and these would keep the server slow.
func (p *Postgres) LoginSecret(ctx context.Context, user string) (verifier, salt string, err error) {
	out, err := p.queryForGateway(ctx, "SELECT rolpassword, rolcanlogin AND rolname NOT IN ("+conf.QuoteLiteral(p.opt.ReplUser)+", "+conf.QuoteLiteral(conf.LocalRole)+
		"), rolvaliduntil < now() FROM pg_authid WHERE rolpassword LIKE 'SCRAM-SHA-256$%$%' AND rolname = "+conf.QuoteLiteral(user))
	if err != nil {
		return "", "", fmt.Errorf("look up the password of a user: %w", err)
	}
	// Without a valid verifier, Postgres makes up a salt from the name and a nonce in pg_control. This is the same one.
	if len(out[0]) == 0 || out[0][0][2] == "t" {
		c, err := wal.ReadControl(p.opt.DataDir)
		if err != nil {
			return "", "", err
		}
		mock := sha256.Sum256(append([]byte(user), c.MockNonce[:]...))
		return "", "4096:" + base64.StdEncoding.EncodeToString(mock[:16]), nil
	}
	if out[0][0][1] == "t" {
		verifier = out[0][0][0]
	}
	return verifier, strings.Split(out[0][0][0], "$")[1], nil
}

// queryForGateway runs a query for a gateway's client. A caller that gives up does not end the session.
func (p *Postgres) queryForGateway(ctx context.Context, sql string) ([][]row, error) {
	select {
	case p.sessions.passwordLookup <- struct{}{}:
		defer func() { <-p.sessions.passwordLookup }()
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for other lookups: %w", ctx.Err())
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.loginTimeout())
	defer cancel()
	return p.queryPooled(ctx, forPasswords, sql)
}
