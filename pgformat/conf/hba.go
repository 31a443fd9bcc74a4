// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"path/filepath"
	"slices"
	"strings"
)

// Postgres never reads the user's pg_hba.conf and pg_ident.conf, but files that are generated from them. The first rule
// that matches decides, so pgquorum's rules come first, and no rule of the user's can lock out or expose its two roles:
// the local superuser, and the role with which standbys replicate. A copy of the user's file follows. It lies in
// another directory than the original, so its relative file names are made absolute.
//
// The same file is the gate, which keeps clients out while a node must not serve them, as during a promotion. A closed
// gate has rules that reject everybody in place of the copy.

// LocalRole is the superuser that pgquorum uses over the unix socket.
const LocalRole = "pgquorum_local"

// identMap is the name of our map in pg_ident.conf.
const identMap = "pgquorum"

// HBAParams is what the generated pg_hba.conf depends on.
type HBAParams struct {
	ReplUser string
	ReplTLS  bool
	// LocalPassword: the local role uses a password instead of peer authentication, because the OS user has no name.
	LocalPassword bool
	// Borrowed is a superuser that stands in for the local role, in the copy of a server that lacks it; empty: none.
	Borrowed string
	// From are the addresses (CIDR, or a pg_hba.conf keyword) from which the replication role may connect. All others
	// are rejected before authentication. Postgres takes a WAL sender slot before it asks for a password, so idle
	// unauthenticated clients could otherwise exhaust max_wal_senders.
	From []string
	// HostNetwork: any process on the host can connect from a loopback address.
	HostNetwork bool
	// Closed: every role except ours is rejected (PROTOCOL 1.10).
	Closed bool
	// Probe is a rule by which the gate tells an open file from a closed one. It precedes the user's rules.
	Probe string
	// User is the content of the user's file, for an open gate. UserFile is its path, against which relative file names
	// are resolved.
	User, UserFile string
}

// HBA renders pg_hba.conf: our lines first, then either a closed gate or a copy of the user's.
func HBA(p HBAParams) string {
	var b strings.Builder
	b.WriteString(header)
	role := HBAQuote(p.ReplUser)
	if p.LocalPassword { // also for base backups
		b.WriteString("local all,replication " + LocalRole + " scram-sha-256\n")
	} else {
		b.WriteString("local all,replication " + LocalRole + " peer map=" + identMap + "\n")
	}
	if p.Borrowed != "" {
		b.WriteString("local all " + HBAQuote(p.Borrowed) + " peer map=" + identMap + "\n")
	}
	b.WriteString("host all,replication " + LocalRole + " all reject\n")
	conn := "hostssl"
	if !p.ReplTLS {
		conn = "host"
	}
	for _, f := range p.From {
		b.WriteString(conn + " replication,postgres,template1 " + role + " " + f + " scram-sha-256\n")
	}
	// This role has no other way in, regardless of the user's rules.
	b.WriteString("host all,replication " + role + " all reject\n")
	b.WriteString("local all,replication " + role + " reject\n")
	if p.Closed {
		b.WriteString("\n# closed\nlocal all,replication all reject\nhost all,replication all all reject\n")
		return b.String()
	}
	b.WriteString(p.Probe)
	b.WriteString("\n# A copy of " + strings.ReplaceAll(p.UserFile, "\n", " ") + "\n")
	if p.HostNetwork {
		p.User = withoutLoopback(p.User)
	}
	b.WriteString(absoluteNames(p.User, filepath.Dir(p.UserFile)))
	return b.String()
}

// withoutLoopback comments out the rules that trust every role on a loopback address, such as those of initdb (PROTOCOL
// 12.1.c).
func withoutLoopback(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		r, ok := parseRule(tokenize(strings.TrimSuffix(line, "\n"), func(string) []fields { return nil }))
		loopback := r.net.Addr().IsLoopback() || strings.EqualFold(r.host, "localhost")
		if ok && r.method == "trust" && loopback && slices.Contains(r.users, hbaEntry{"all", entryAll}) {
			b.WriteString("# left out: ")
		}
		b.WriteString(line)
	}
	return b.String()
}

// HBAQuote quotes a name for pg_hba.conf and pg_ident.conf. A quoted keyword, such as "all", is an ordinary name.
func HBAQuote(s string) string { return `"` + strings.ReplaceAll(s, `"`, `""`) + `"` }

// Ident renders pg_ident.conf: our map, then a copy of the user's.
func Ident(osUser, user, userFile string) string { return IdentBorrowing(osUser, "", user, userFile) }

// IdentBorrowing is Ident with HBAParams.Borrowed. That role stays open to root, as which `docker exec` runs.
func IdentBorrowing(osUser, borrowed, user, userFile string) string {
	var b strings.Builder
	b.WriteString(header)
	if osUser != "" {
		b.WriteString(identMap + " " + HBAQuote(osUser) + " " + LocalRole + "\n")
	}
	if borrowed != "" {
		b.WriteString(identMap + " " + HBAQuote(osUser) + " " + HBAQuote(borrowed) + "\n" + identMap + " root " + HBAQuote(borrowed) + "\n")
	}
	b.WriteString("\n# A copy of " + strings.ReplaceAll(userFile, "\n", " ") + "\n")
	b.WriteString(absoluteNames(user, filepath.Dir(userFile)))
	return b.String()
}

// absoluteNames makes the relative file names in a copied file absolute: @file in a list, and the include
// directives of Postgres 16 and later.
func absoluteNames(text, dir string) string {
	if text == "" {
		return ""
	}
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	for i, line := range lines {
		f := strings.Fields(line)
		if len(f) == 0 || strings.HasPrefix(f[0], "#") {
			continue
		}
		if len(f) >= 2 && (f[0] == "include" || f[0] == "include_if_exists" || f[0] == "include_dir") {
			_, rest, _ := strings.Cut(line, f[0])
			if name, _, _, _ := nextToken(rest); !filepath.IsAbs(name.text) {
				lines[i] = f[0] + " " + HBAQuote(filepath.Join(dir, name.text))
			}
			continue
		}
		lines[i] = absoluteLists(line, dir)
	}
	return strings.Join(lines, "\n") + "\n"
}

// absoluteLists rewrites @name where a field or a list element starts, outside quotes and comments.
func absoluteLists(line, dir string) string {
	var b strings.Builder
	start, quoted := true, false
	for i := 0; i < len(line); i++ {
		c := line[i]
		switch {
		case c == '#' && !quoted:
			b.WriteString(line[i:])
			return b.String()
		case strings.HasPrefix(line[i:], `@"`) && start && !strings.HasPrefix(line[i:], `@"/`):
			b.WriteString(`@"` + dir + "/")
			start, quoted = false, true
			i++
			continue
		case c == '"':
			quoted = !quoted
			start = false
		case c == '@' && start && !quoted && i+1 < len(line) && line[i+1] != '/' && line[i+1] != '"':
			b.WriteString("@" + dir + "/")
			start = false
			continue
		default:
			start = !quoted && (c == ' ' || c == '\t' || c == ',')
		}
		b.WriteByte(c)
	}
	return b.String()
}
