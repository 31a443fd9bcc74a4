// SPDX-License-Identifier: Apache-2.0

package pgremote

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// PGQUORUM_FOLLOW names the servers that a standby cluster follows, as a connection URI. Both libpq, in the WAL
// receiver and the tools, and pgx, in this program, connect with it. So it is parsed here once, and each gets the same
// options for one server at a time.

// Host is one server of a URL.
type Host struct {
	Name string
	Port int
}

func (h Host) String() string { return net.JoinHostPort(h.Name, strconv.Itoa(h.Port)) }

// URL is a connection URI of libpq, limited to the options that both libpq and pgx obey.
type URL struct {
	Hosts    []Host
	User     string
	Database string // for the checks before a clone
	password string
	tls      map[string]string
}

var tlsOptions = []string{"sslmode", "sslrootcert", "sslcert", "sslkey", "channel_binding"}

// IsURL reports whether text is meant as the address of a server.
func IsURL(text string) bool {
	scheme, _, _ := strings.Cut(strings.ToLower(text), "://")
	return scheme == "postgresql" || scheme == "postgres"
}

// Parse reads a URL. Its errors quote nothing that may be a part of the password.
func Parse(text string) (URL, error) {
	const encode = "; write @, %, / and ? in a name or password as %40, %25, %2F and %3F"
	_, rest, _ := strings.Cut(text, "://")
	rest, query, _ := strings.Cut(rest, "?")
	rest, database, _ := strings.Cut(rest, "/")
	login, servers, found := strings.CutLast(rest, "@")
	if !found || login == "" {
		return URL{}, errors.New("has no USER@ before the server" + encode)
	}
	user, password, _ := strings.Cut(login, ":")
	u := URL{tls: map[string]string{}}
	for into, from := range map[*string]string{&u.User: user, &u.password: password, &u.Database: cmp.Or(database, "postgres")} {
		var err error
		if *into, err = url.PathUnescape(from); err != nil || strings.ContainsAny(*into, "\x00\r\n") {
			return URL{}, errors.New("has a name or password that cannot be read" + encode)
		}
	}
	for entry := range strings.SplitSeq(servers, ",") {
		h, ok := parseHost(strings.TrimSpace(entry))
		if !ok {
			return URL{}, errors.New("has a server that is not HOST or HOST:PORT" + encode)
		}
		u.Hosts = append(u.Hosts, h)
	}
	return u, u.parseOptions(query)
}

func parseHost(text string) (Host, bool) {
	name, port, err := net.SplitHostPort(text)
	if err != nil {
		name, port, err = net.SplitHostPort(text + ":5432")
	}
	number, bad := strconv.ParseUint(port, 10, 16)
	valid := strings.Trim(strings.ToLower(name), "abcdefghijklmnopqrstuvwxyz0123456789._:-") == ""
	return Host{name, int(number)}, err == nil && name != "" && valid && number > 0 && bad == nil
}

func (u *URL) parseOptions(query string) error {
	options, err := url.ParseQuery(query)
	if err != nil {
		return errors.New("has options that are not NAME=VALUE&NAME=VALUE")
	}
	for name := range options {
		value := options.Get(name)
		switch {
		case name == "target_session_attrs": // as in the applications' URL; the primary is preferred anyway
		case slices.Contains(tlsOptions, name):
			u.tls[name] = value
		default:
			return fmt.Errorf("has an option other than %s", strings.Join(tlsOptions, ", "))
		}
	}
	modes := []string{"disable", "allow", "prefer", "require", "verify-ca", "verify-full"}
	switch mode := cmp.Or(u.tls["sslmode"], "prefer"); {
	case !slices.Contains(modes, mode):
		return fmt.Errorf("has an sslmode other than %s", strings.Join(modes, ", "))
	case strings.HasPrefix(mode, "verify") && u.tls["sslrootcert"] == "":
		return fmt.Errorf("has sslmode=%s, but no sslrootcert=FILE with the server's CA", mode)
	}
	return nil
}

// String lists the servers.
func (u URL) String() string {
	names := make([]string, len(u.Hosts))
	for i, h := range u.Hosts {
		names[i] = h.String()
	}
	return strings.Join(names, ", ")
}

// Password is the decoded password.
func (u URL) Password() string { return u.password }

// Login is Options with the password.
func (u URL) Login(h Host) [][2]string {
	return append(u.Options(h), [2]string{"password", u.password})
}

// Options are libpq's options for one of the servers.
func (u URL) Options(h Host) [][2]string {
	all := [][2]string{{"host", h.Name}, {"port", strconv.Itoa(h.Port)}, {"user", u.User}}
	for _, name := range slices.Sorted(maps.Keys(u.tls)) {
		all = append(all, [2]string{name, u.tls[name]})
	}
	return all
}

// ConnInfo renders options as a connection string.
func ConnInfo(options [][2]string) string {
	quote := strings.NewReplacer(`\`, `\\`, `'`, `\'`)
	parts := make([]string, len(options))
	for i, o := range options {
		parts[i] = o[0] + "='" + quote.Replace(o[1]) + "'"
	}
	return strings.Join(parts, " ")
}
