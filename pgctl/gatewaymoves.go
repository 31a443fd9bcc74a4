// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// A gateway, pgquorum's proxy for clients, can move a session to another server. This file answers what it has to ask a
// node for that:
//
//   - To shorten a switchover, it logs in at the next primary ahead of time, and keeps that spare connection idle. The
//     login stamp tells it whether the same login would still have the same result.
//   - Positions tell it whether a server has replayed all that a reader has seen on another.
//   - It can move only sessions whose TLS and login it handles itself. Where clients depend on Postgres doing that, as
//     with client certificates, their connections have to pass through untouched.

// loginStampSQL digests what a login reads from the shared catalogs, and finds login triggers and libraries. Row versions also
// show a change that was undone.
const loginStampSQL = `SELECT sum(hashtextextended(v, 0)), (SELECT min(datname::text) FROM pg_database d WHERE to_jsonb(d) @> '{"dathasloginevt": true}'),
	(SELECT string_agg(split_part(c, '=', 2), ',') FROM pg_db_role_setting, unnest(setconfig) c WHERE c ~* '^(session|local)_preload_libraries=') FROM (
	SELECT concat(oid, ' ', xmin, rolvaliduntil < now()) FROM pg_authid WHERE rolname NOT IN (%s, %s)
	UNION ALL SELECT concat(roleid, ' ', member, ' ', xmin) FROM pg_auth_members
	UNION ALL SELECT concat(setdatabase, ' ', setrole, ' ', xmin) FROM pg_db_role_setting
	UNION ALL SELECT concat(oid, ' ', xmin) FROM pg_database) s (v)`

// LoginStamp returns a value that changes with whatever decides a login: roles, databases, their settings and pg_hba.conf.
// It fails if a login on a standby cannot stand in for one on the primary (PROTOCOL 16.28).
func (c *GatewayClients) LoginStamp(ctx context.Context) (string, error) {
	if c == nil {
		return "", ErrNotRunning
	}
	// written are the rules in the files, and loaded the last that Postgres was seen to have read. They are not open
	// while pg_hba.conf keeps all clients out.
	written, loaded := c.versions()
	if !written.open || (written != loaded && c.confirm(ctx, written) != hbaInForce) {
		return "", errors.New("the rules of pg_hba.conf that are in force are unknown")
	}
	out, err := c.p.queryForGateway(ctx, fmt.Sprintf(loginStampSQL, conf.QuoteLiteral(c.p.opt.ReplUser), conf.QuoteLiteral(conf.LocalRole)))
	if err != nil {
		return "", fmt.Errorf("read roles and databases: %w", err)
	}
	if database := out[0][0][1]; database != "" {
		return "", fmt.Errorf("%w: database %q has a login trigger, which has to run on the primary", clientauth.ErrCodeAtLogin, database)
	}
	settings := c.p.config.UserSettings()
	if name := loginLibrary(out[0][0][2], settings["session_preload_libraries"], settings["local_preload_libraries"]); name != "" {
		return "", fmt.Errorf("%w: library %q is loaded at login, and may set up a session", clientauth.ErrCodeAtLogin, name)
	}
	sum := hmac.New(sha256.New, []byte(c.p.creds().Replication)) // the rules may hold secrets
	fmt.Fprint(sum, out[0][0][0], conf.ClientRules(written.rules, c.p.opt.ReplUser))
	return hex.EncodeToString(sum.Sum(nil)), nil
}

// loginLibrary returns the first library in these lists that is not known to leave a session alone, or "".
func loginLibrary(lists ...string) string {
	for name := range strings.SplitSeq(strings.Join(lists, ","), ",") {
		name = strings.Trim(name, "\" \t")
		if name != "" && strings.TrimSuffix(path.Base(name), ".so") != "auto_explain" {
			return name
		}
	}
	return ""
}

// Query runs statements of the node's own in a database, and returns the only value of the last one. It keeps no session
// there, which would block DROP DATABASE.
func (c *GatewayClients) Query(ctx context.Context, database, sql string) (string, error) {
	if c == nil {
		return "", ErrNotRunning
	}
	rows, err := c.p.queryDatabase(ctx, database, sql)
	if err != nil || len(rows) != 1 {
		return "", err
	}
	return rows[0][0], nil
}

// Positions returns how far this server has replayed, and an LSN beyond which its readers have seen nothing. On a standby
// that is what it has received: a commit is visible a moment before it counts as replayed.
func (c *GatewayClients) Positions(ctx context.Context) (replayed, end cluster.LSN, err error) {
	if c == nil {
		return 0, 0, ErrNotRunning
	}
	out, err := c.p.queryForGateway(ctx, "SELECT pg_last_wal_replay_lsn(), CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn() ELSE pg_current_wal_flush_lsn() END")
	if err != nil {
		return 0, 0, fmt.Errorf("read the position of replay: %w", err)
	}
	replayed = parseLSN(out[0][0][0])
	return replayed, max(replayed, parseLSN(out[0][0][1])), nil
}

// passthroughTTL spares each update to a gateway a look at the configuration files.
const passthroughTTL = 2 * time.Second

type passthroughNeed struct {
	forCertificate, forLogins bool
	at                        time.Time
}

// NeedPassthrough reports whether clients may rely on a login or a TLS connection that ends at this Postgres itself.
func (c *GatewayClients) NeedPassthrough() bool {
	need := c.passthroughNeed()
	return need.forCertificate || need.forLogins
}

// LoginsNeedPassthrough is NeedPassthrough, apart from the server's certificate.
func (c *GatewayClients) LoginsNeedPassthrough() bool { return c.passthroughNeed().forLogins }

// ServerTLS returns the files of the user's certificate, if Postgres has one, and LoginsNeedPassthrough as of now.
func (c *GatewayClients) ServerTLS() (cert, key string, loginsNeedPassthrough bool) {
	if c == nil {
		return "", "", false
	}
	cert, key = c.p.config.OwnCertificateFiles()
	return cert, key, c.findPassthroughNeed().forLogins
}

func (c *GatewayClients) passthroughNeed() passthroughNeed {
	if c == nil {
		return passthroughNeed{}
	}
	last := c.passthrough.Load()
	if last != nil && time.Since(last.at) < passthroughTTL {
		return *last
	}
	return c.findPassthroughNeed()
}

func (c *GatewayClients) findPassthroughNeed() passthroughNeed {
	last := c.passthrough.Load()
	written, _ := c.versions()
	need := passthroughNeed{forCertificate: c.p.OwnCertificates() != "", at: time.Now()}
	// While clients are kept out, pg_hba.conf has none of the user's rules, so the last answer stands.
	need.forLogins = c.p.config.UserSettings()["ssl_ca_file"] != "" ||
		slices.ContainsFunc(written.rules, conf.HBARule.NeedsPassthrough) || (!written.open && last != nil && last.forLogins)
	c.passthrough.Store(&need)
	return need
}
