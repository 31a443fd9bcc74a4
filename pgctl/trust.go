// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/conf"
)

const (
	trustKept   = 10 * time.Second       // names and networks may change without a word
	lookupLimit = 200 * time.Millisecond // for the name of an address, and for a question to Postgres
)

// trust remembers what pg_hba.conf says about addresses, as long as its files are the same.
type trust struct {
	mu    sync.Mutex
	files map[string]fileStamp // that were read
	rules []conf.HBARule
	known map[netip.Addr]judgement
	names map[netip.Addr]*lookup
}

type judgement struct {
	rule string
	at   time.Time
}

// lookup is a question to the DNS for the names of an address. It goes on when nobody waits for it any more.
type lookup struct {
	began time.Time
	done  chan struct{}
	found []string // not to be read before done
}

// Trusted finds the rule of the pg_hba.conf in force by which clients from an address get in without a password where not everybody
// does; empty: there is none. Mostly it costs no more than a look at the file's time.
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

// judge returns the rule, and the question on whose answer it depends; nil: it depends on none.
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

// namesOf asks for the names of an address, if that was not done lately.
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

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// hasRead reports whether the rules that we have read are in force. While there is a mistake in pg_hba.conf, Postgres goes on with the
// older ones, and it reads an included file only when it is told to.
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

// named reports whether a rule for a host is about a name. One that begins with a dot is for a whole domain.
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

// hostNetwork reports whether others may share our loopback addresses. A container with a network of its own has only devices whose other
// end is elsewhere. If the devices cannot be read, the answer is yes, which is the safe one.
var hostNetwork = sync.OnceValue(func() bool {
	all, err := net.Interfaces()
	return err != nil || slices.ContainsFunc(all, func(i net.Interface) bool {
		end, err := os.ReadFile("/sys/class/net/" + i.Name + "/iflink")
		return i.Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp && (err != nil || strings.TrimSpace(string(end)) == strconv.Itoa(i.Index))
	})
})

// changed reports whether a file is not the one that was read.
func (t *trust) changed() bool {
	for path, old := range t.files {
		if stamp(path) != old {
			return true
		}
	}
	return len(t.files) == 0
}

// ReadFile reads a file, and remembers it.
func (t *trust) ReadFile(path string) ([]byte, error) {
	t.files[path] = stamp(path)
	return conf.Disk{}.ReadFile(path)
}

// List lists a directory, and remembers it.
func (t *trust) List(dir string) ([]string, error) {
	t.files[dir] = stamp(dir)
	return conf.Disk{}.List(dir)
}

// userRules are the user's lines of pg_hba.conf. Postgres refuses a file with a mistake as a whole, and goes on with the older one. A server that
// starts, or a new primary, would then let nobody in. So while there is a mistake, ours is a copy of the last file without one.
type userRules struct {
	mu    sync.Mutex
	bad   []byte // the text with a mistake; nil: none is known
	why   string
	judge []byte // the text that was looked at last
}

const rulesOfBefore = ". The rules of before count, if there were any: "

// read returns the lines that count.
func (r *userRules) read(file, good string) []byte {
	text, err := os.ReadFile(file)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil || r.bad != nil && bytes.Equal(text, r.bad) {
		text, _ = os.ReadFile(good) // without any, nobody gets in but the cluster itself
	}
	return text
}

// suspect is told why Postgres did not start. With logging_collector the reason goes to a file, so a text that Postgres has refused before is blamed too.
func (r *userRules) suspect(file, refused string, said []string) {
	text, _ := os.ReadFile(file)
	old, err := os.ReadFile(refused)
	if err == nil && bytes.Equal(old, text) || slices.ContainsFunc(said, func(line string) bool {
		return strings.Contains(line, "could not load") && strings.Contains(line, "pg_hba.conf")
	}) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.bad, r.judge, r.why = text, text, file+" has a mistake"+rulesOfBefore+"see the log"
	}
}

// again has the text judged once more: perhaps the mistake was in a file that it includes.
func (r *userRules) again() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.judge, r.bad = nil, nil
}

// includes finds a line that may name another file, which can change without this one.
var includes = regexp.MustCompile(`(?m)^[^#\n]*(include|@)`)

// goodRules is where the last text without a mistake is kept. That is among the data, so that whoever copies a mistake gets these rules too.
func (p *Postgres) goodRules() string { return p.dataFile("pgquorum.hba") }

// badRules is where the last text with a mistake is kept, until that is corrected.
func (p *Postgres) badRules() string { return filepath.Join(p.opt.StateDir, "pg_hba.bad") }

// CheckRules says what is wrong with the user's pg_hba.conf; empty: nothing. Call it on a server whose gate is open.
func (p *Postgres) CheckRules(ctx context.Context) (string, error) {
	why, err := p.checkSyntax(ctx)
	file := p.userFile("pg_hba.conf")
	if err != nil || conf.AdmitsClients(conf.ReadHBA(inForce{file, p.rules.read(file, p.goodRules())}, file)) {
		return why, err
	}
	if why != "" {
		return NoClientRule + ": " + why, nil
	}
	return NoClientRule + ": add a line to " + file + ", such as `host all all all scram-sha-256`, above any that rejects everybody", nil
}

// NoClientRule begins the answer of CheckRules if the rules in force reject every client that comes over the network.
const NoClientRule = "pg_hba.conf lets no client in"

// inForce is the file system, with the text that counts in place of the user's pg_hba.conf.
type inForce struct {
	file string
	text []byte
}

// ReadFile reads a file.
func (f inForce) ReadFile(path string) ([]byte, error) {
	if path == f.file {
		return f.text, nil
	}
	return conf.Disk{}.ReadFile(path)
}

// List lists a directory.
func (inForce) List(dir string) ([]string, error) { return conf.Disk{}.List(dir) }

func (p *Postgres) checkSyntax(ctx context.Context) (string, error) {
	r, file := &p.rules, p.userFileBy("pg_hba.conf", p.userSettings)
	text, err := os.ReadFile(file)
	if err != nil {
		return fmt.Sprintf("pg_hba.conf cannot be read, and no node can copy these data%s%v. Put the file back. If it only belongs to somebody else, as after docker cp, restart this container", rulesOfBefore, err), nil
	}
	r.mu.Lock()
	seen, why := r.judge != nil && bytes.Equal(text, r.judge) && (r.bad != nil || !includes.Match(text)), r.why
	r.mu.Unlock()
	p.mu.Lock()
	closed := p.closed
	p.mu.Unlock()
	if seen || closed {
		return why, nil
	}
	if now, err := os.ReadFile(p.confFile("pg_hba.conf")); err != nil || !bytes.Equal(now, p.HBAText(false)) {
		return why, err // it has just changed: the next look sees whether Postgres takes it
	}
	out, err := p.ask(ctx, forLooking, "SELECT line_number, error FROM pg_hba_file_rules WHERE error IS NOT NULL AND type IS NULL LIMIT 1")
	if err != nil {
		return "", fmt.Errorf("check pg_hba.conf: %w", err)
	}
	why = ""
	old, err := os.ReadFile(p.goodRules())
	wasGood := err == nil && bytes.Equal(old, text)
	switch rows := last(out); {
	case len(rows) > 0 && wasGood: // no copy helps
		return fmt.Sprintf("a file that %s includes has a mistake. Correct it now: until then, Postgres can neither start nor take over on this node: %s",
			file, rows[0][1]), nil
	case len(rows) > 0:
		why = file + " has a mistake" + rulesOfBefore + rows[0][1]
		if includes.Match(old) {
			why += ". If it is in a file that they include, Postgres can neither start nor take over on this node"
		}
	case !wasGood:
		if err := p.save(p.goodRules(), text); err != nil {
			return "", err
		}
	}
	r.mu.Lock()
	r.judge, r.why, r.bad = text, why, nil
	if why != "" {
		r.bad = text
	}
	r.mu.Unlock()
	if why == "" {
		return "", durable.Remove(p.badRules())
	}
	_, err = p.RefreshHBA()
	return why, errors.Join(err, p.save(p.badRules(), text))
}
