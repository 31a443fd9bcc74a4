// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/textfile"
	"github.com/pgquorum/pgquorum/pgctl/server/gate"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// Postgres reads a generated pg_hba.conf and pg_ident.conf: pgquorum's rules, then a copy of the user's, or of the last
// good ones if Postgres cannot load those. This file keeps both up to date, as the user edits the originals and as
// members come and go: the replication role is admitted from the address of each node that is linked, that is, has an
// authenticated connection to this one (PROTOCOL 12.1.b).
//
// pg_hba.conf is also the gate. While that is closed, rules that reject all clients take the place of the copy, and
// nothing here may open it.
//
// A ruleVersion has the text that Postgres is given, and as inForce the same with its includes in their places.
// SealRules adds the checksum by which a later edit of the generated file is noticed. A borrowed role is a superuser
// that stands in for pgquorum's own in the copy of an outside server.

// HBAText is the content of the generated pg_hba.conf: our lines, then either a closed gate or a copy of the user's
// file. Opening or closing the gate does not change from where standbys may connect.
func (m *Manager) HBAText(closed bool) []byte {
	from := m.gate.snapshot().admitted
	return m.hbaText(closed, from, m.UserSettings)
}

func (m *Manager) hbaText(closed bool, from []string, user func() map[string]string) []byte {
	return m.renderHBA(closed, from, m.lastGood().rules(cluster.FileHBA, user))
}

// renderHBA is the generated pg_hba.conf for these rules of the user. Its probe rules match only test logins, which
// tell from the answer whether the gate is open, and which version of the user's rules the postmaster has loaded.
func (m *Manager) renderHBA(closed bool, from []string, r ruleVersion) []byte {
	if m.InPlace != nil {
		return []byte(confsync.SealRules(conf.HBAInPlace(m.BorrowedRole(), textfile.Decode(r.given), r.path), r.path))
	}
	old := m.oldAccess()
	user, _ := old.userRules(textfile.Decode(r.given), r.inForce)
	params := conf.HBAParams{
		ReplUser: m.ReplUser, ReplTLS: m.ReplTLS, LocalPassword: m.OSUser == "", From: from, Borrowed: m.BorrowedRole(),
		Closed: closed, Probe: gate.VersionLine(r.inForce) + gate.ProbeLine + clientauth.ProbeRule + old.rejections(), User: user, UserFile: r.path, HostNetwork: hostNetwork(),
	}
	params.Probe += m.perimeterRules(params)
	return []byte(confsync.SealRules(conf.HBA(params), r.path))
}

// perimeterRules returns the lines that keep other machines out of this file, or "" if the node has no perimeter.
func (m *Manager) perimeterRules(file conf.HBAParams) string {
	if m.Perimeter == nil || file.Closed {
		return ""
	}
	path := m.confFile(string(cluster.FileHBA))
	rules := conf.ReadHBA(hbaOverlay{path, []byte(conf.HBA(file))}, path)
	return conf.PerimeterRules(m.Perimeter.Plan(), rules, m.ReplUser)
}

// renderRules is the generated pg_ident.conf, or pg_hba.conf with an open gate. Both have a checksum of the included
// files, so that an edit there causes a reload too.
func (m *Manager) renderRules(r ruleVersion) []byte {
	if r.file == cluster.FileHBA {
		return m.renderHBA(false, m.gate.snapshot().admitted, r)
	}
	header, rest, _ := strings.Cut(conf.IdentBorrowing(m.OSUser, m.BorrowedRole(), textfile.Decode(r.given), r.path), "\n")
	return []byte(confsync.SealRules(fmt.Sprintf("%s\n# Version %08x\n%s", header, crc32.ChecksumIEEE([]byte(r.inForce)), rest), r.path))
}

// replicationAddrs are the addresses from which the replication role may connect.
func (m *Manager) replicationAddrs() []string {
	from := slices.Clone(m.ReplFrom)
	if m.Linked != nil {
		for _, a := range m.Linked() {
			from = append(from, netip.PrefixFrom(a, a.BitLen()).String())
		}
	}
	return from
}

// AdmitMembers ensures that the standby of every linked member may connect. A failover waits for it, so it returns at
// once in the usual case that they already may.
func (m *Manager) AdmitMembers() error {
	have := m.gate.snapshot().admitted
	for _, a := range m.replicationAddrs() {
		if !slices.Contains(have, a) {
			_, err := m.RefreshHBA()
			return err
		}
	}
	return nil
}

// RefreshHBA writes pg_hba.conf and pg_ident.conf again if the user's files or the addresses of members have changed.
// It reports whether they had.
func (m *Manager) RefreshHBA() (changed bool, err error) {
	if changed, err = m.regenerateHBA(); err != nil {
		return changed, fmt.Errorf("refresh hba: %w", err)
	}
	return changed, nil
}

// regenerateHBA rewrites pg_hba.conf without opening or closing the gate. It waits while the gate is being opened or
// closed: an open file written over one that was just closed would admit every client.
func (m *Manager) regenerateHBA() (changed bool, err error) {
	m.gate.switchMu.Lock()
	defer m.gate.switchMu.Unlock()
	if !m.running() { // the next start writes all files
		return false, nil
	}
	return m.writeHBA()
}

// writeHBA writes pg_hba.conf and pg_ident.conf, and reloads a running Postgres if they have changed. They are not
// written durably, because every start writes them again.
func (m *Manager) writeHBA() (changed bool, err error) {
	if m.InPlace.readsUserRules() {
		return false, nil
	}
	m.managed.writeMu.Lock() // Start does not hold the gate lock: keep it from being overwritten with older content
	defer m.managed.writeMu.Unlock()
	writeRules := func(file cluster.ConfigFile, render func() []byte) (bool, error) {
		return regenerate(m.confFile(string(file)), func() []byte {
			if err := m.importRules(file); err != nil { // the members' addresses must be written all the same
				m.Log.Warn("an edit of a generated file is lost", "err", err)
			}
			return render()
		}, durable.Replace)
	}
	closed := m.gate.snapshot().closed
	from, user := m.replicationAddrs(), sync.OnceValue(m.UserSettings) // called every second, so the user's files are read only once
	hba, err := writeRules(cluster.FileHBA, func() []byte { return m.hbaText(closed, from, user) })
	if err != nil {
		return hba, err
	}
	ident, err := writeRules(cluster.FileIdent, func() []byte { return m.renderRules(m.lastGood().rules(cluster.FileIdent, user)) })
	// A postmaster without a PID file has yet to read these files, and a SIGHUP could kill it.
	if changed = hba || ident; changed && fsinfo.HasEntry(m.dataFile("postmaster.pid")) {
		err = errors.Join(err, m.server.SignalReload())
	}
	if err == nil {
		m.gate.setAdmitted(from)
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

// NoClientRule begins the result of CheckHBA if the rules in effect reject every network client.
const NoClientRule = "pg_hba.conf lets no client in"

// CheckHBA describes what is wrong with the user's pg_hba.conf or pg_ident.conf, or returns "". Call it while the gate is
// open.
func (m *Manager) CheckHBA(ctx context.Context) (why string, admitsNobody bool, err error) {
	if m.InPlace != nil { // a single server may well admit nobody from the network
		return "", false, nil
	}
	g := m.lastGood()
	// To prove is to find out whether Postgres has loaded a changed file. explain asks it for the cause if it has not.
	err = errors.Join(g.proveRules(ctx, cluster.FileHBA), g.proveRules(ctx, cluster.FileIdent))
	for _, file := range ruleFiles {
		g.explain(ctx, file)
	}
	r := g.rules(cluster.FileHBA, m.UserSettings)
	if err != nil || conf.AdmitsClients(conf.ReadHBA(hbaOverlay{r.path, []byte(r.inForce)}, r.path)) {
		return cmp.Or(r.why, g.rules(cluster.FileIdent, m.UserSettings).why), false, err
	}
	if r.why != "" {
		return NoClientRule + ": " + r.why, true, nil
	}
	return NoClientRule + ": add a line to " + r.path + ", such as `host all all all scram-sha-256`, above any that rejects everybody", true, nil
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
