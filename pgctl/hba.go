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

	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/internal/pgctl/confsync"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/gate"
)

// HBAText is the content of the generated pg_hba.conf: our lines, then either a closed gate or a copy of the user's
// file. Opening or closing the gate does not change from where standbys may connect.
func (p *Postgres) HBAText(closed bool) []byte {
	from := p.gate.snapshot().admitted
	return p.hbaText(closed, from, p.userSettings)
}

func (p *Postgres) hbaText(closed bool, from []string, user func() map[string]string) []byte {
	file := p.userFileFrom("pg_hba.conf", user)
	return p.renderHBA(closed, from, string(p.hba.effective(file, p.lastValidHBAFile())), file)
}

// renderHBA is the generated pg_hba.conf if the user's file has this text.
func (p *Postgres) renderHBA(closed bool, from []string, text, file string) []byte {
	return []byte(confsync.SealRules(conf.HBA(conf.HBAParams{
		ReplUser: p.opt.ReplUser, ReplTLS: p.opt.ReplTLS, LocalPassword: p.opt.OSUser == "", From: from, Borrowed: p.borrowedRole(),
		Closed: closed, Probe: gate.ProbeLine, User: strings.TrimPrefix(text, confsync.BOM), UserFile: file, HostNetwork: hostNetwork(),
	}), file))
}

// renderIdent is the same for pg_ident.conf.
func (p *Postgres) renderIdent(text, file string) []byte {
	return []byte(confsync.SealRules(conf.IdentBorrowing(p.opt.OSUser, p.borrowedRole(), strings.TrimPrefix(text, confsync.BOM), file), file))
}

// replicationAddrs are the addresses from which the replication role may connect.
func (p *Postgres) replicationAddrs() []string {
	from := slices.Clone(p.opt.ReplFrom)
	if p.opt.Linked != nil {
		for _, a := range p.opt.Linked() {
			from = append(from, netip.PrefixFrom(a, a.BitLen()).String())
		}
	}
	return from
}

// AdmitMembers ensures that the standby of every linked member may connect. A failover waits for it, so it returns at
// once in the usual case that they already may.
func (p *Postgres) AdmitMembers() error {
	have := p.gate.snapshot().admitted
	for _, a := range p.replicationAddrs() {
		if !slices.Contains(have, a) {
			_, err := p.RefreshHBA()
			return err
		}
	}
	return nil
}

// RefreshHBA writes pg_hba.conf and pg_ident.conf again if the user's files or the addresses of members have changed.
// It reports whether they had.
func (p *Postgres) RefreshHBA() (changed bool, err error) {
	if changed, err = p.regenerateHBA(); err != nil {
		return changed, fmt.Errorf("refresh hba: %w", err)
	}
	return changed, nil
}

// regenerateHBA rewrites pg_hba.conf without opening or closing the gate. It waits while the gate is being opened or
// closed: an open file written over one that was just closed would admit every client.
func (p *Postgres) regenerateHBA() (changed bool, err error) {
	p.gate.switchMu.Lock()
	defer p.gate.switchMu.Unlock()
	if p.supervisor.current() == nil { // the next start writes all files
		return false, nil
	}
	return p.writeHBA()
}

// writeHBA writes pg_hba.conf and pg_ident.conf, and reloads a running Postgres if they have changed. They are not
// written durably, because every start writes them again.
func (p *Postgres) writeHBA() (changed bool, err error) {
	p.managed.writeMu.Lock() // Start does not hold the gate lock: keep it from being overwritten with older content
	defer p.managed.writeMu.Unlock()
	if err := p.importRules(); err != nil { // the members' addresses must be written all the same
		p.opt.Log.Warn("an edit of a generated file is lost", "err", err)
	}
	closed := p.gate.snapshot().closed
	from, user := p.replicationAddrs(), sync.OnceValue(p.userSettings) // called every second, so the user's files are read only once
	hba, err := writeIfChanged(p.confFile("pg_hba.conf"), p.hbaText(closed, from, user), durable.Replace)
	if err != nil {
		return hba, err
	}
	file := p.userFileFrom("pg_ident.conf", user)
	text, _ := os.ReadFile(file)
	ident, err := writeIfChanged(p.confFile("pg_ident.conf"), p.renderIdent(string(text), file), durable.Replace)
	// A postmaster without a PID file has yet to read these files, and a SIGHUP could kill it.
	if changed = hba || ident; changed && exists(p.dataFile("postmaster.pid")) {
		err = errors.Join(err, p.signalReload())
	}
	if err == nil {
		p.gate.setAdmitted(from)
	}
	return changed, err
}

// hostNetwork reports whether others may share our loopback addresses. A container with its own network namespace has
// only interfaces whose peer is elsewhere. If the interfaces cannot be read, it returns true, which is the safe answer.
var hostNetwork = sync.OnceValue(func() bool {
	all, err := net.Interfaces()
	return err != nil || slices.ContainsFunc(all, func(i net.Interface) bool {
		end, err := os.ReadFile("/sys/class/net/" + i.Name + "/iflink")
		return i.Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp && (err != nil || strings.TrimSpace(string(end)) == strconv.Itoa(i.Index))
	})
})

// userHBA tracks whether the user's pg_hba.conf is valid. Postgres rejects an invalid file as a whole and keeps the old
// rules, so a server that starts, or a new primary, would reject every client. While the file is invalid, we therefore
// use a copy of the last valid one.
type userHBA struct {
	mu      sync.Mutex
	invalid []byte // the invalid content; nil: none is known
	why     string
	checked []byte // the content that was checked last
}

// effective returns the user's file, or the last valid copy if that is invalid or unreadable.
func (r *userHBA) effective(file, good string) []byte {
	text, err := os.ReadFile(file)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil || r.invalid != nil && bytes.Equal(text, r.invalid) {
		text, _ = os.ReadFile(good) // without one, only the cluster's roles can connect
	}
	return text
}

// noteFailedStart marks the file as invalid if it caused a failed start. With logging_collector the reason goes to a
// file, so content that Postgres has rejected before is blamed too.
func (r *userHBA) noteFailedStart(file, refused string, logLines []string) (blamed bool) {
	text, _ := os.ReadFile(file)
	old, err := os.ReadFile(refused)
	if err == nil && bytes.Equal(old, text) || slices.ContainsFunc(logLines, func(line string) bool {
		return strings.Contains(line, "could not load") && strings.Contains(line, "pg_hba.conf")
	}) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.invalid, r.checked, r.why = text, text, file+" has an error"+lastValidRulesApply+"see the log"
		return true
	}
	return false
}

// recheck forgets the verdict: the error may have been in an included file.
func (r *userHBA) recheck() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checked, r.invalid = nil, nil
}

// cachedVerdict returns the last error found, and whether it still applies to text without asking Postgres again.
func (r *userHBA) cachedVerdict(text []byte) (why string, current bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.why, r.checked != nil && bytes.Equal(text, r.checked) && (r.invalid != nil || !includeDirective.Match(text))
}

// setVerdict records why text is invalid; "" if it is valid.
func (r *userHBA) setVerdict(text []byte, why string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checked, r.why, r.invalid = text, why, nil
	if why != "" {
		r.invalid = text
	}
}

const lastValidRulesApply = ". The last valid rules apply, if there were any: "

// includeDirective matches a line that may name another file, which can change independently.
var includeDirective = regexp.MustCompile(`(?m)^[^#\n]*(include|@)`)

// lastValidHBAFile holds the last valid pg_hba.conf. It is in PGDATA, so that a clone that copies an invalid file gets
// the fallback too.
func (p *Postgres) lastValidHBAFile() string { return p.dataFile("pgquorum.hba") }

// invalidHBAFile holds the last invalid pg_hba.conf, until that is corrected.
func (p *Postgres) invalidHBAFile() string { return filepath.Join(p.opt.StateDir, "pg_hba.bad") }

// NoClientRule begins the result of CheckHBA if the rules in effect reject every network client.
const NoClientRule = "pg_hba.conf lets no client in"

// CheckHBA describes what is wrong with the user's pg_hba.conf, or returns "". Call it while the gate is open.
func (p *Postgres) CheckHBA(ctx context.Context) (string, error) {
	why, err := p.checkHBASyntax(ctx)
	file := p.userFile("pg_hba.conf")
	if err != nil || conf.AdmitsClients(conf.ReadHBA(hbaOverlay{file, p.hba.effective(file, p.lastValidHBAFile())}, file)) {
		return why, err
	}
	if why != "" {
		return NoClientRule + ": " + why, nil
	}
	return NoClientRule + ": add a line to " + file + ", such as `host all all all scram-sha-256`, above any that rejects everybody", nil
}

func (p *Postgres) checkHBASyntax(ctx context.Context) (string, error) {
	r, file := &p.hba, p.userFileFrom("pg_hba.conf", p.userSettings)
	text, err := os.ReadFile(file)
	if err != nil {
		return fmt.Sprintf("pg_hba.conf cannot be read, and no node can clone this data directory%s%v. Put the file back. If it only has the wrong owner, as after docker cp, restart this container", lastValidRulesApply, err), nil
	}
	why, seen := r.cachedVerdict(text)
	if seen || p.gate.snapshot().closed {
		return why, nil
	}
	if now, err := os.ReadFile(p.confFile("pg_hba.conf")); err != nil || !bytes.Equal(now, p.HBAText(false)) {
		return why, err // it has just changed: the next check sees whether Postgres accepts it
	}
	out, err := p.queryPooled(ctx, forMonitoring, "SELECT line_number, error FROM pg_hba_file_rules WHERE error IS NOT NULL AND type IS NULL LIMIT 1")
	if err != nil {
		return "", fmt.Errorf("check pg_hba.conf: %w", err)
	}
	why = ""
	old, err := os.ReadFile(p.lastValidHBAFile())
	wasGood := err == nil && bytes.Equal(old, text)
	switch rows := lastResult(out); {
	case len(rows) > 0 && wasGood: // the fallback copy would not help
		return fmt.Sprintf("a file that %s includes has an error. Correct it now: until then, Postgres can neither start nor take over on this node: %s",
			file, rows[0][1]), nil
	case len(rows) > 0:
		why = file + " has an error" + lastValidRulesApply + rows[0][1]
		if includeDirective.Match(old) {
			why += ". If it is in a file that they include, Postgres can neither start nor take over on this node"
		}
	case !wasGood:
		if err := p.writer.save(p.lastValidHBAFile(), text); err != nil {
			return "", err
		}
	}
	r.setVerdict(text, why)
	if why == "" {
		return "", durable.Remove(p.invalidHBAFile())
	}
	_, err = p.RefreshHBA()
	return why, errors.Join(err, p.writer.save(p.invalidHBAFile(), text))
}

// hbaOverlay is the file system, with the rules in effect in place of the user's pg_hba.conf.
type hbaOverlay struct {
	file string
	text []byte
}

// ReadFile reads a file.
func (f hbaOverlay) ReadFile(path string) ([]byte, error) {
	if path == f.file {
		return f.text, nil
	}
	return conf.Disk{}.ReadFile(path)
}

// List lists a directory.
func (hbaOverlay) List(dir string) ([]string, error) { return conf.Disk{}.List(dir) }
