// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// pgquorum has to predict what pg_hba.conf does to a client, for example one that Postgres sees only at the address of
// a proxy. Postgres has no function for that, and pg_hba_file_rules needs a running server and does not tell a keyword
// from a quoted name. So this file parses the rules as hba.c of Postgres does, with includes, @file lists and quoting.

// HBARule is a host record of pg_hba.conf.
type HBARule struct {
	text             string // as in the file, without comments
	kinds            encryption
	databases, users []hbaEntry
	all              bool         // for all addresses
	net              netip.Prefix // for this network
	host             string       // samehost, samenet or a host name
	quoted           bool         // host is a name, even if it looks like a keyword
	mask             netip.Addr   // replaces the length of net if its bits are not contiguous
	method           string
	options          string // they may be secret

	beforeAddress, afterAddress fields // all other fields, for a copy with another address
}

// String is the rule as written in the file.
func (r HBARule) String() string { return r.text }

// encryption is a bit set of connection encryption kinds.
type encryption int

const (
	plain encryption = 1 << iota
	tls
	gss
)

// connectionTypes maps the connection types of pg_hba.conf to the kinds that they match.
var connectionTypes = map[string]encryption{
	"host": plain | tls | gss, "hostssl": tls, "hostnossl": plain | gss, "hostgssenc": gss, "hostnogssenc": plain | tls,
}

// token is a list element of a line. A quoted keyword is an ordinary name.
type token struct {
	text   string
	quoted bool
}

// ReadHBA parses the host records of a pg_hba.conf and its includes, in order. It skips invalid lines: Postgres rejects
// such a file and reports them itself. It also skips the lines of PerimeterRules.
func ReadHBA(src Source, path string) []HBARule {
	var out []HBARule
	for _, line := range readLines(&limitedSource{src, maxFiles}, path, 0) {
		if r, ok := parseRule(line); ok {
			out = append(out, r)
		}
	}
	return out
}

// maxFiles bounds the files read, in case includes form a cycle.
const maxFiles = 1000

type limitedSource struct {
	Source
	left int
}

// ReadFile reads a file unless the limit is reached.
func (b *limitedSource) ReadFile(path string) ([]byte, error) {
	b.left--
	if b.left < 0 {
		return nil, fmt.Errorf("read %s: too many files", path)
	}
	return b.Source.ReadFile(path)
}

// fields are the parts of a line; each is a list.
type fields [][]token

// readLines splits a file into lines and these into lists of tokens, as Postgres does.
func readLines(src Source, path string, depth int) []fields {
	text, err := src.ReadFile(path)
	if err != nil || depth > maxDepth {
		return nil
	}
	var out []fields
	beside := func(file string) string {
		if filepath.IsAbs(file) {
			return file
		}
		return filepath.Join(filepath.Dir(path), file)
	}
	joined := strings.ReplaceAll(strings.ReplaceAll(string(text), "\r\n", "\n"), "\\\n", "")
	for line := range strings.SplitSeq(joined, "\n") {
		if strings.Contains(line, perimeterMark) {
			continue
		}
		f := tokenize(line, func(file string) []fields { return readLines(src, beside(file), depth+1) })
		switch {
		case len(f) == 0:
		case len(f) > 1 && (f[0][0].text == "include" || f[0][0].text == "include_if_exists"):
			out = append(out, readLines(src, beside(f[1][0].text), depth+1)...)
		case len(f) > 1 && f[0][0].text == "include_dir":
			dir := beside(f[1][0].text)
			names, _ := src.List(dir)
			slices.Sort(names)
			for _, n := range names {
				if strings.HasSuffix(n, ".conf") && !strings.HasPrefix(n, ".") {
					out = append(out, readLines(src, filepath.Join(dir, n), depth+1)...)
				}
			}
		default:
			out = append(out, f)
		}
	}
	return out
}

// tokenize tokenises a line, expanding each @file element to the tokens of that file.
func tokenize(line string, read func(file string) []fields) fields {
	var out fields
	for {
		var list []token
		for more := true; more; {
			var t token
			var ok bool
			if t, more, line, ok = nextToken(line); !ok {
				break
			}
			if file, found := strings.CutPrefix(t.text, "@"); found && !t.quoted && file != "" {
				for _, f := range read(file) {
					list = append(list, slices.Concat(f...)...)
				}
				continue
			}
			list = append(list, t)
		}
		if len(list) > 0 {
			out = append(out, list)
		}
		if strings.Trim(line, " \t\r,") == "" {
			return out
		}
	}
}

// nextToken consumes one token. more is true if a comma continues the list.
func nextToken(line string) (t token, more bool, rest string, ok bool) {
	line = strings.TrimLeft(line, " \t\r,")
	var b strings.Builder
	in, twice, seen := false, false, false // inside quotes; the last character was the first quote of a doubled one
	for i := 0; i < len(line); i++ {
		c := line[i]
		switch {
		case !in && c == '#':
			return token{b.String(), t.quoted}, false, "", b.Len() > 0 || seen
		case !in && (c == ' ' || c == '\t' || c == '\r' || c == ','):
			return token{b.String(), t.quoted}, c == ',', line[i:], true
		}
		if c != '"' || twice {
			b.WriteByte(c)
		}
		twice = in && c == '"' && !twice
		if c == '"' {
			in, seen = !in, true
			t.quoted = t.quoted || b.Len() == 0
		}
	}
	return token{b.String(), t.quoted}, false, "", b.Len() > 0 || seen
}

// parseRule parses a record: connection type, databases, users, address, optional mask, method.
func parseRule(f fields) (r HBARule, ok bool) {
	if len(f) < 5 || connectionTypes[f[0][0].text] == 0 {
		return r, false
	}
	r.kinds = connectionTypes[f[0][0].text]
	for _, t := range f[1] {
		r.databases = append(r.databases, parseDatabase(t))
	}
	for _, t := range f[2] {
		r.users = append(r.users, parseUser(t))
	}
	at, method, options := f[3][0], f[4][0], f[5:]
	text, size, short := strings.Cut(at.text, "/")
	if ip, ok := parseAddress(text); ok {
		bits, err := strconv.Atoi(size)
		if !short { // the mask is a separate field
			mask, ok := parseAddress(method.text)
			if !ok || len(f) < 6 || mask.BitLen() != ip.BitLen() {
				return r, false
			}
			var of int
			if bits, of = net.IPMask(mask.AsSlice()).Size(); of == 0 {
				bits, r.mask = ip.BitLen(), mask
			}
			err, method, options = nil, f[5][0], f[6:]
		}
		r.net = netip.PrefixFrom(ip, bits)
		if err != nil || !r.net.IsValid() {
			return r, false
		}
	} else if at.text == "all" && !at.quoted {
		r.all = true
	} else {
		r.host, r.quoted = at.text, at.quoted
	}
	r.method, r.options, r.text = method.text, formatFields(options), formatFields(f)
	r.beforeAddress, r.afterAddress = f[:3], f[len(f)-len(options)-1:]
	return r, true
}

// parseAddress parses an IP address as Postgres does, for which 10.1 is 10.0.0.1.
func parseAddress(text string) (netip.Addr, bool) {
	if ip, err := netip.ParseAddr(text); err == nil {
		return ip, true
	}
	parts := strings.Split(text, ".")
	last, sum := len(parts)-1, uint64(0)
	for i, p := range parts {
		n, err := strconv.ParseUint(p, 0, 32)
		if err != nil || last > 3 || (i < last && n > 0xff) || (i == last && n>>(8*(4-last)) > 0) {
			return netip.Addr{}, false
		}
		if i < last {
			n <<= 8 * (3 - i)
		}
		sum += n
	}
	return netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, uint32(sum)))), true
}

// formatFields renders a tokenised line.
func formatFields(f fields) string {
	var parts []string
	for _, list := range f {
		var words []string
		for _, t := range list {
			if t.quoted {
				t.text = HBAQuote(t.text)
			}
			words = append(words, t.text)
		}
		parts = append(parts, strings.Join(words, ","))
	}
	return strings.Join(parts, " ")
}

// entryKind classifies an entry of the database or user column.
type entryKind int

const (
	entryName        entryKind = iota
	entryAll                   // all
	entryReplication           // not a database: "all" does not match it
	entryDynamic               // sameuser, samerole, +group, /pattern
)

type hbaEntry struct {
	text string
	kind entryKind
}

// parseDatabase and parseUser interpret a token of their column.
func parseDatabase(t token) hbaEntry {
	w := parseUser(token{t.text, t.quoted || strings.HasPrefix(t.text, "+")})
	if !t.quoted {
		switch t.text {
		case "replication":
			w.kind = entryReplication
		case "sameuser", "samerole", "samegroup":
			w.kind = entryDynamic
		}
	}
	return w
}

func parseUser(t token) hbaEntry {
	w := hbaEntry{text: t.text}
	switch {
	case t.text == "all" && !t.quoted:
		w.kind = entryAll
	case strings.HasPrefix(t.text, "/"), strings.HasPrefix(t.text, "+") && !t.quoted:
		w.kind = entryDynamic
	}
	return w
}
