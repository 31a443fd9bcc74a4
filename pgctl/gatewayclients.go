// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/pgquorum/pgquorum/pgctl/server/gate"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// A gateway is pgquorum's proxy for clients. Postgres sees them all at its address, so before each login the gateway
// asks the node whether pg_hba.conf admits the client's real address. The difficulty is to know which rules count:
//
//   - Those written in the files may not be loaded yet, or never, if they have an error.
//   - Those that Postgres has loaded cannot be queried. So each version is parsed as it appears, and Postgres is asked
//     whether it has reloaded since, and found no error.
//   - A backend authenticates by the rules from when it started, so former ones are remembered for a while.
//
// While the gate is closed, pg_hba.conf rejects all clients and has none of the user's rules, so there is no verdict.

// GatewayClients answers questions about clients that Postgres sees at a gateway's address (PROTOCOL 16.23, 16.24). A nil
// one belongs to a node without Postgres.
type GatewayClients struct {
	p            *Postgres
	addressRules atomic.Pointer[[]string]
	confirming   atomic.Bool                     // in the background
	passthrough  atomic.Pointer[passthroughNeed] // cached: must TLS and logins pass through? See gatewaymoves.go
	tcp          atomic.Pointer[tcpReading]      // cached TCP settings; see gatewaytcp.go

	replicationLogins *replicationLogins

	mu      sync.Mutex
	written *hbaVersion  // what the files say
	loaded  *hbaVersion  // the last that Postgres was seen to have loaded; nil: none yet
	former  *[]formerHBA // the oldest first; a pointer, because this type was released as comparable
}

// formerHBA are rules that a backend may still authenticate by, if it started before they were replaced.
type formerHBA struct {
	rules []conf.HBARule
	until time.Time // at the latest
}

const (
	longestLogin = 10 * time.Minute // the upper limit of authentication_timeout
	linkDelay    = 6 * time.Second  // a gateway does not wait longer for a verdict, so a question is no older
)

// hbaVersion is one reading of the generated pg_hba.conf and its includes.
type hbaVersion struct {
	files stampedFiles
	rules []conf.HBARule
	open  bool // the gate
}

// ReadFile reads a file, and notes from the same bytes whether the gate is open.
func (v *hbaVersion) ReadFile(path string) ([]byte, error) {
	text, err := v.files.ReadFile(path)
	// Only the open file has ProbeLine, the rule for pgquorum's own test logins.
	v.open = v.open || bytes.Contains(text, []byte(strings.TrimSpace(gate.ProbeLine)))
	return text, err
}

// List lists a directory.
func (v *hbaVersion) List(dir string) ([]string, error) { return v.files.List(dir) }

// NewGatewayClients returns the GatewayClients of a server.
func NewGatewayClients(p *Postgres) *GatewayClients {
	return &GatewayClients{p: p, replicationLogins: &replicationLogins{}, former: new([]formerHBA)}
}

// versions reads the files again if they have changed.
func (c *GatewayClients) versions() (written, loaded *hbaVersion) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.written == nil || c.written.files.changed() {
		if c.written != c.loaded { // Postgres may have loaded it unseen
			c.retire(c.written)
		}
		v := &hbaVersion{files: stampedFiles{}}
		v.rules = conf.ReadHBA(v, c.p.confFile("pg_hba.conf"))
		if c.loaded != nil && slices.EqualFunc(v.rules, c.loaded.rules, func(a, b conf.HBARule) bool { return a.String() == b.String() }) {
			c.loaded = v
		}
		c.written = v
		c.addressRules.Store(new(conf.AddressRules(v.rules, c.p.opt.ReplUser)))
	}
	return c.written, c.loaded
}

// confirm asks Postgres what became of a version.
func (c *GatewayClients) confirm(ctx context.Context, v *hbaVersion) hbaState {
	state := c.p.hbaStateOf(ctx, v.files)
	c.mu.Lock()
	defer c.mu.Unlock()
	if v.files.changed() { // the answer may be about other files
		return hbaUnconfirmed
	}
	if state != hbaInForce || c.loaded == v {
		return state
	}
	c.retire(c.loaded)
	c.loaded = v
	return state
}

// retire remembers a version, if any, for as long as a login may use it. The caller holds c.mu.
func (c *GatewayClients) retire(v *hbaVersion) {
	*c.former = slices.DeleteFunc(*c.former, func(f formerHBA) bool { return time.Since(f.until) > longestLogin })
	if v != nil {
		*c.former = append(*c.former, formerHBA{v.rules, time.Now()})
	}
}

// replacedSince returns the rules that have gone out of force after a moment.
func (c *GatewayClients) replacedSince(moment time.Time) (found [][]conf.HBARule) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range *c.former {
		if f.until.After(moment) {
			found = append(found, f.rules)
		}
	}
	return found
}

// Refresh follows the files, so that the rules in force are known when an invalid edit replaces them. It does not wait
// for Postgres.
func (c *GatewayClients) Refresh(ctx context.Context) {
	if c == nil {
		return
	}
	if written, loaded := c.versions(); written != loaded && written.open && c.confirming.CompareAndSwap(false, true) {
		go func() {
			ctx, cancel := context.WithTimeout(ctx, c.p.loginTimeout())
			defer cancel()
			c.confirm(ctx, written)
			time.AfterFunc(time.Second, func() { c.confirming.Store(false) }) // each attempt costs a session
		}()
	}
}

// AddressRules returns the rules that tell clients apart by address, as of the last Refresh. It does no I/O.
func (c *GatewayClients) AddressRules() []string {
	if c == nil || c.addressRules.Load() == nil {
		return nil
	}
	return *c.addressRules.Load()
}

// Check applies the rules in force to a client. Until Postgres confirms an edit, the client has to pass both versions.
// It gains nothing by a backend that has started under earlier rules, which trusted the gateway.
func (c *GatewayClients) Check(ctx context.Context, r clientauth.Request) (clientauth.Verdict, error) {
	if c == nil {
		return "", ErrNotRunning
	}
	connected := time.Now().Add(-r.Age - linkDelay) // the earliest time at which the client's backend may have started
	written, loaded := c.versions()
	if !written.open {
		return "", errors.New("check a client: the server accepts none now")
	}
	if loaded == nil && c.confirm(ctx, written) == hbaInvalid {
		return "", errors.New("check a client: pg_hba.conf has an error, and the rules in force are unknown: see pgquorum status")
	}
	facts := &loginFacts{p: c.p, known: map[string]bool{}}
	login := facts.login(ctx, r)
	verdict := login.Judge(written.rules)
	// Asking Postgres costs a session, so that is done only if the two versions disagree about this client.
	if loaded != nil && loaded != written {
		if old := login.Judge(loaded.rules); old != verdict {
			switch c.confirm(ctx, written) {
			case hbaInvalid:
				verdict = old
			case hbaUnconfirmed:
				verdict = verdict.Stricter(old)
			case hbaInForce:
			}
		}
	}
	for _, former := range c.replacedSince(connected) {
		// If those rules trusted the gateway, the backend may ask for no password, so the client is judged again.
		if conf.FindTrustRule(former, login.Gateway) != "" {
			login.BackendRules = former
			verdict = verdict.Stricter(login.Judge(written.rules))
		}
	}
	if end, ok := ctx.Deadline(); ok && !time.Now().Before(end) { // a DNS lookup may give up before ctx says so
		facts.err = context.DeadlineExceeded
	}
	if err := cmp.Or(facts.err, ctx.Err()); err != nil {
		return "", fmt.Errorf("check a client: %w", err)
	}
	return verdict, nil
}

// Backend returns from where a backend's client has connected.
func (c *GatewayClients) Backend(ctx context.Context, pid uint32) (b clientauth.Backend, err error) {
	if c == nil {
		return b, ErrNotRunning
	}
	rows, err := c.p.execFresh(ctx, "client", fmt.Sprintf("SELECT host(client_addr), client_port FROM pg_stat_activity WHERE pid = %d", pid))
	switch {
	case err != nil:
		return b, fmt.Errorf("look up backend %d: %w", pid, err)
	case len(rows) == 0:
		return b, fmt.Errorf("no backend has PID %d: see pg_stat_activity, or name another node with --node", pid)
	case rows[0][0] == "":
		return b, fmt.Errorf("process %d has no client address: it is a background process, or uses the Unix socket", pid)
	}
	from, err := netip.ParseAddrPort(net.JoinHostPort(rows[0][0], rows[0][1]))
	return clientauth.Backend{PID: pid, From: from}, err
}

// loginFacts looks up what the rules ask about one login, and only that. After an error its answers are void.
type loginFacts struct {
	p     *Postgres
	known map[string]bool // by query
	err   error
}

func (f *loginFacts) login(ctx context.Context, r clientauth.Request) conf.GatewayLogin {
	own := ownAddresses()
	at := func(a netip.Addr) conf.RemoteClient {
		name := sync.OnceValue(func() string { return VerifiedName(ctx, a) })
		return conf.RemoteClient{Addr: a, Own: own, Named: func(host string) bool { return conf.HostMatches(name(), host) }}
	}
	l := conf.GatewayLogin{Client: at(r.Client), Gateway: at(r.Gateway), Encryption: r.Encryption, Login: r.Login, ReplUser: f.p.opt.ReplUser}
	l.MemberOf = func(role string) bool { // not pg_has_role, for which a superuser is a member of every role
		return f.holds(ctx, "WITH RECURSIVE r(oid) AS (SELECT oid FROM pg_authid WHERE rolname = "+conf.QuoteLiteral(string(r.Login.User))+
			" UNION SELECT roleid FROM pg_auth_members, r WHERE member = r.oid) SELECT 1 FROM r JOIN pg_authid USING (oid) WHERE rolname = "+conf.QuoteLiteral(role))
	}
	if pgmajors.HBARegex.In(f.p.major()) {
		l.Matches = func(name, pattern string) bool {
			return f.holds(ctx, "SELECT 1 WHERE "+bytewise(name)+` COLLATE "C" ~ `+bytewise(pattern))
		}
	}
	return l
}

// holds reports whether a query returns a row.
func (f *loginFacts) holds(ctx context.Context, query string) bool {
	if _, asked := f.known[query]; !asked && f.err == nil {
		var out [][]row
		out, f.err = f.p.queryForGateway(ctx, query)
		f.known[query] = len(lastResult(out)) > 0
	}
	return f.known[query]
}

// bytewise is SQL for a text with one character for each byte of s. Postgres matches pg_hba.conf before it knows an
// encoding.
func bytewise(s string) string {
	if strings.ContainsFunc(s, func(r rune) bool { return r > unicode.MaxASCII }) {
		return fmt.Sprintf("convert_from(decode('%x', 'hex'), 'LATIN1')", s)
	}
	return conf.QuoteLiteral(s)
}

// VerifiedName returns the name of an address if that resolves to the address again. As in Postgres, a failed lookup
// means no name.
func VerifiedName(ctx context.Context, a netip.Addr) string {
	if names, _ := net.DefaultResolver.LookupAddr(ctx, a.String()); len(names) > 0 {
		found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", names[0])
		if slices.ContainsFunc(found, func(b netip.Addr) bool { return b.Unmap() == a }) {
			return names[0]
		}
	}
	return ""
}
