// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/pgctl/conf"
)

const (
	trustKept   = 10 * time.Second       // names and networks may change without a word
	lookupLimit = 200 * time.Millisecond // for the name of an address, and for a question to Postgres
)

// trust caches which addresses pg_hba.conf trusts, as long as its files do not change.
type trust struct {
	mu    sync.Mutex
	files map[string]fileStamp // that were read
	rules []conf.HBARule
	known map[netip.Addr]judgement
	names map[netip.Addr]*lookup
}

// namesOf starts a reverse DNS lookup for an address, unless there is a recent one.
func (t *trust) namesOf(a netip.Addr) *lookup {
	l := t.names[a]
	if l == nil || time.Since(l.began) > trustKept && closed(l.done) {
		l = &lookup{began: time.Now(), done: make(chan struct{})}
		if t.names == nil {
			t.names = map[netip.Addr]*lookup{}
		}
		t.names[a] = l
		ask := net.DefaultResolver.LookupAddr
		go func() {
			l.found, _ = ask(context.Background(), a.String()) // without a name Postgres lets nobody in by name either
			close(l.done)
		}()
	}
	return l
}

// changed reports whether a file has changed since it was read.
func (t *trust) changed() bool {
	for path, old := range t.files {
		if stamp(path) != old {
			return true
		}
	}
	return len(t.files) == 0
}

// ReadFile reads a file and records its stamp.
func (t *trust) ReadFile(path string) ([]byte, error) {
	t.files[path] = stamp(path)
	return conf.Disk{}.ReadFile(path)
}

// List lists a directory and records its stamp.
func (t *trust) List(dir string) ([]string, error) {
	t.files[dir] = stamp(dir)
	return conf.Disk{}.List(dir)
}

type judgement struct {
	rule string
	at   time.Time
}

// lookup is a reverse DNS lookup. It continues after its callers have stopped waiting.
type lookup struct {
	began time.Time
	done  chan struct{}
	found []string // not to be read before done
}

// Trusted returns the pg_hba.conf rule that lets clients from an address in without a password where others need one,
// or "". It usually costs only a stat of the file.
func (p *Postgres) Trusted(ctx context.Context, from netip.Addr) string {
	rule, late := p.judge(ctx, from)
	if late == nil {
		return rule
	}
	select { // nobody else waits for this
	case <-late.done:
	case <-ctx.Done():
	case <-time.After(time.Until(late.began.Add(lookupLimit))):
	}
	rule, _ = p.judge(ctx, from)
	return rule
}

// judge returns the rule, and the unfinished DNS lookup on which it depends, if any.
func (p *Postgres) judge(ctx context.Context, from netip.Addr) (rule string, late *lookup) {
	t := &p.trust
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.changed() {
		old := t.known
		t.files, t.known = map[string]fileStamp{}, map[netip.Addr]judgement{}
		for a, j := range old {
			t.known[a] = judgement{rule: j.rule} // is to be judged again
		}
		t.rules = conf.ReadHBA(t, p.confFile("pg_hba.conf"))
	}
	j := t.known[from]
	if time.Since(j.at) <= trustKept {
		return j.rule, nil
	}
	next := judgement{conf.Trusted(t.rules, conf.Visitor{
		Addr: from, Own: ownAddresses(), Named: func(host string) bool {
			l := t.namesOf(from)
			if !closed(l.done) {
				late = l
				return true // perhaps: Postgres waits longer than we do
			}
			return slices.ContainsFunc(l.found, func(name string) bool { return named(name, host) })
		},
	}), time.Now()}
	switch {
	case late != nil && !j.at.IsZero(): // by the names that it had
		return j.rule, nil
	case late != nil:
		return next.rule, late
	case j.rule != "" && next.rule == "" && !p.hasRead(ctx, t.files):
		return j.rule, nil
	}
	t.known[from] = next
	return next.rule, nil
}

// hasRead reports whether the rules that we have read are in effect. Postgres keeps the old ones while pg_hba.conf is
// invalid, and reads an included file only at a reload.
func (p *Postgres) hasRead(ctx context.Context, files map[string]fileStamp) bool {
	if p.Pid() == 0 {
		return true // or it does not start
	}
	ctx, cancel := context.WithTimeout(ctx, lookupLimit)
	defer cancel()
	out, err := p.run(ctx, "rules", "SELECT extract(epoch FROM pg_conf_load_time()) WHERE NOT EXISTS (SELECT 1 FROM pg_hba_file_rules WHERE error IS NOT NULL AND type IS NULL)")
	if err != nil || len(out) == 0 {
		return false
	}
	loaded, err := strconv.ParseFloat(out[0][0], 64)
	for _, f := range files {
		if err != nil || f.modified.UnixMicro() > int64(loaded*1e6) {
			return false
		}
	}
	return true
}

// named reports whether the host field of a rule matches a name. A leading dot matches a whole domain.
func named(name, host string) bool {
	name, host = strings.ToLower(strings.TrimSuffix(name, ".")), strings.ToLower(host)
	return name == host || strings.HasPrefix(host, ".") && strings.HasSuffix(name, host)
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
