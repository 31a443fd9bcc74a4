// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/internal/fswatch"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// Postgres sees all clients of a gateway, pgquorum's proxy, at the gateway's address. If pg_hba.conf trusts that
// address, every one of them gets in without a password, so the node has to tell such a gateway to serve nobody
// (PROTOCOL 16.9). The question is asked often and must not wait long. So verdicts are cached by address until a file's
// stamp, its time and size, changes. When in doubt, as during its first DNS lookup, an address counts as trusted.

const (
	trustCacheTTL    = 10 * time.Second       // names and networks may change without notice
	trustLookupLimit = 200 * time.Millisecond // for a reverse DNS lookup, and for a query
)

// trustCache caches which addresses pg_hba.conf trusts, as long as its files do not change.
type trustCache struct {
	mu    sync.Mutex
	files stampedFiles
	rules []conf.HBARule
	known map[netip.Addr]trustVerdict
	names map[netip.Addr]*dnsLookup
}

// reverseLookup starts a reverse DNS lookup for an address, unless there is a recent one.
func (t *trustCache) reverseLookup(a netip.Addr) *dnsLookup {
	l := t.names[a]
	if l == nil || (time.Since(l.began) > trustCacheTTL && isClosed(l.done)) {
		l = &dnsLookup{began: time.Now(), done: make(chan struct{})}
		if t.names == nil {
			t.names = map[netip.Addr]*dnsLookup{}
		}
		t.names[a] = l
		ask := net.DefaultResolver.LookupAddr
		go func() {
			l.found, _ = ask(context.Background(), a.String()) // without a name, no host name rule matches in Postgres either
			close(l.done)
		}()
	}
	return l
}

// stampedFiles are the files that were read through it.
type stampedFiles map[string]fswatch.Stamp

// changed reports whether a file has changed since it was read.
func (f stampedFiles) changed() bool {
	for path, old := range f {
		if fswatch.StampOf(path) != old {
			return true
		}
	}
	return len(f) == 0
}

// ReadFile reads a file and records its stamp.
func (f stampedFiles) ReadFile(path string) ([]byte, error) {
	f[path] = fswatch.StampOf(path)
	return conf.Disk{}.ReadFile(path)
}

// List lists a directory and records its stamp.
func (f stampedFiles) List(dir string) ([]string, error) {
	f[dir] = fswatch.StampOf(dir)
	return conf.Disk{}.List(dir)
}

type trustVerdict struct {
	rule string
	at   time.Time
}

// dnsLookup is a reverse DNS lookup. It continues after its callers have stopped waiting.
type dnsLookup struct {
	began time.Time
	done  chan struct{}
	found []string // not to be read before done
}

// TrustRule returns the pg_hba.conf rule that lets clients from an address in without a password where others need one,
// or "". It usually costs only a stat of the file.
func (p *Postgres) TrustRule(ctx context.Context, from netip.Addr) string {
	rule, late := p.findTrustRule(ctx, from)
	if late == nil {
		return rule
	}
	select { // nobody else waits for this
	case <-late.done:
	case <-ctx.Done():
	case <-time.After(time.Until(late.began.Add(trustLookupLimit))):
	}
	rule, _ = p.findTrustRule(ctx, from)
	return rule
}

// findTrustRule returns the rule, and the unfinished DNS lookup on which it depends, if any.
func (p *Postgres) findTrustRule(ctx context.Context, from netip.Addr) (rule string, late *dnsLookup) {
	t := &p.trust
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.files.changed() {
		old := t.known
		t.files, t.known = stampedFiles{}, map[netip.Addr]trustVerdict{}
		for a, j := range old {
			t.known[a] = trustVerdict{rule: j.rule} // must be evaluated again
		}
		t.rules = conf.ReadHBA(t.files, p.confFile("pg_hba.conf"))
	}
	j := t.known[from]
	if time.Since(j.at) <= trustCacheTTL {
		return j.rule, nil
	}
	next := trustVerdict{conf.FindTrustRule(t.rules, conf.RemoteClient{
		Addr: from, Own: ownAddresses(), Named: func(host string) bool {
			l := t.reverseLookup(from)
			if !isClosed(l.done) {
				late = l
				return true // it may match: Postgres waits longer than we do
			}
			return slices.ContainsFunc(l.found, func(name string) bool { return conf.HostMatches(name, host) })
		},
	}), time.Now()}
	switch {
	case late != nil && !j.at.IsZero(): // keep the verdict from the previous lookup
		return j.rule, nil
	case late != nil:
		return next.rule, late
	case j.rule != "" && next.rule == "" && !p.hbaLoaded(ctx, t.files): // a removed rule applies until Postgres reloads
		return j.rule, nil
	}
	t.known[from] = next
	return next.rule, nil
}

// hbaLoaded reports whether the rules that we have read are in effect. Postgres keeps the old ones while pg_hba.conf is
// invalid, and reads an included file only at a reload.
func (p *Postgres) hbaLoaded(ctx context.Context, files stampedFiles) bool {
	if p.Pid() == 0 {
		return true // Postgres does not start on invalid rules
	}
	ctx, cancel := context.WithTimeout(ctx, trustLookupLimit+p.doubt())
	defer cancel()
	return p.hbaStateOf(ctx, files) == hbaInForce
}

// hbaState is what a running Postgres has made of the files of pg_hba.conf.
type hbaState int

const (
	hbaUnconfirmed hbaState = iota
	hbaInvalid
	hbaInForce
)

// hbaStateOf asks a new session. The files are in force if Postgres finds no error in them, and has reloaded since each
// was last modified.
func (p *Postgres) hbaStateOf(ctx context.Context, files stampedFiles) hbaState {
	out, err := p.execFresh(ctx, "rules", "SELECT extract(epoch FROM pg_conf_load_time()) WHERE NOT EXISTS (SELECT 1 FROM pg_hba_file_rules WHERE type IS NULL)")
	if err != nil {
		return hbaUnconfirmed
	}
	if len(out) == 0 {
		return hbaInvalid
	}
	loaded, err := strconv.ParseFloat(out[0][0], 64)
	for _, f := range files {
		if err != nil || f.Modified.UnixMicro() > int64(loaded*1e6) {
			return hbaUnconfirmed
		}
	}
	return hbaInForce
}

// ownAddresses are those of this machine, with their networks.
func ownAddresses() []netip.Prefix {
	var out []netip.Prefix
	found, _ := net.InterfaceAddrs()
	for _, a := range found {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			out = append(out, p)
		}
	}
	return out
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
