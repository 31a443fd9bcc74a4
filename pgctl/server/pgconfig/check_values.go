// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// Changed settings are first tried by a dry start, which is `postgres -C` on a copy of the files. This file has the
// checks that follow it. Some need a test login, because pgquorum's own sessions override many settings, and so keep
// working with values that lock out every client. An error that wraps confsync.ErrUnchecked is no verdict.

// valueCheck finds bad values with which Postgres would start all the same, and then lock out its clients or ignore the
// setting. Each method named by... is one way to find them, and looks only at the settings that the edits change. Their
// argument user has all of the user's settings, with the edits (PROTOCOL 21.7).
type valueCheck struct {
	m     *Manager
	edits cluster.ConfigEdits
}

// unshadowed returns lines that make Postgres check the new values. Postgres skips a line if a later one, such as a
// managed setting or an argument, spells the name alike. So these lines have it in upper case.
func unshadowed(files *confsync.Files, edits cluster.ConfigEdits) (lines []confsync.Line) {
	for _, k := range slices.Sorted(maps.Keys(edits)) {
		value := edits[k]
		isBuiltIn := !confsync.IsDirective(k.Name()) && !strings.Contains(k.Name(), ".")
		if value == nil || !isBuiltIn {
			continue
		}
		text := strings.ToUpper(k.Name()) + " = " + conf.Quote(confsync.FromText(*value))
		lines = append(lines, confsync.Line{Path: files.Paths[k.File()], Text: text})
	}
	return lines
}

// bySlots refuses limits that leave ordinary roles no connection. Our own sessions use up their slots, not reserved ones.
func (c valueCheck) bySlots(user map[string]string) error {
	limits := []string{"max_connections", "superuser_reserved_connections", "reserved_connections"}
	if !slices.ContainsFunc(c.edits.Names(), func(name string) bool { return slices.Contains(limits, name) }) {
		return nil
	}
	user = maps.Clone(user)
	// Corrections are pgquorum's overrides of values with which a cluster cannot work.
	for _, fix := range conf.Corrections(user, c.m.RunDir) {
		user[fix.Name] = fix.Value
	}
	all := conf.LimitOn(c.m.server.Major(), "max_connections", user["max_connections"])
	reserved, _ := guc.Int(user["reserved_connections"])
	superuser, set := guc.Int(user["superuser_reserved_connections"])
	if !set {
		superuser = 3  // the default of Postgres
		if all >= 20 { // as in conf.Main
			superuser = 5
		}
	}
	if all > superuser+reserved+c.m.OwnSessions {
		return nil
	}
	return fmt.Errorf("ordinary roles could not connect: max_connections (%d) must exceed the sum of superuser_reserved_connections (%d), reserved_connections (%d) and pgquorum's own %d sessions",
		all, superuser, reserved, c.m.OwnSessions)
}

// byLibraries checks the settings of preloaded libraries. Postgres only warns about those, and `postgres -C` hides
// warnings. So a real start loads the libraries, and ends at a last one that cannot be loaded.
func (c valueCheck) byLibraries(ctx context.Context, lines []confsync.Line, user map[string]string) (refusal error) {
	// The name of a library's setting has a dot.
	names := slices.DeleteFunc(c.edits.Names(), func(name string) bool { return !strings.Contains(name, ".") })
	libraries := strings.TrimSpace(user["shared_preload_libraries"])
	cannotLoadLibraries := c.m.config.checker.valuesOnly // one of them works only in a real server
	if len(names) == 0 || libraries == "" || cannotLoadLibraries {
		return nil
	}
	dir := filepath.Join(c.m.RunDir, "check")
	defer func() { _ = os.RemoveAll(dir) }()
	args, err := c.m.prepareDryStart(dir, joinLines(lines), user)
	if err != nil {
		return fmt.Errorf("%w: %w", confsync.ErrUnchecked, err)
	}
	// Without its first two arguments, -C and the setting to print, the dry start is a real one. The library /dev/null ends
	// it. A malformed list loads nothing: the start then ends for lack of a socket, and has no data anyway.
	realStart := args[2:]
	args = append(realStart, "-c", "shared_preload_libraries="+libraries+",/dev/null", "-c", "listen_addresses=", "-c", "unix_socket_directories=",
		"-c", "log_min_messages=warning", "-c", "lc_messages=C")
	_, _, _ = c.m.server.Run(ctx, args, func(line string) {
		text, warns := strings.CutPrefix(line, "WARNING:  ")
		if warns && slices.ContainsFunc(names, func(name string) bool { return strings.Contains(strings.ToLower(text), `"`+name+`"`) }) {
			refusal = errors.New(strings.TrimSuffix(text, ", removing it"))
		}
	})
	return refusal
}

// byLogin checks the settings that our own sessions override, such as session_preload_libraries.
func (c valueCheck) byLogin(ctx context.Context, user map[string]string) error {
	changed := c.edits.Names()
	overridden := slices.Collect(maps.Keys(c.m.server.PinnedSettings()))
	isChanged := func(name string) bool { return slices.Contains(changed, strings.ToLower(name)) }
	if !slices.ContainsFunc(overridden, isChanged) {
		return nil
	}
	err := c.m.lastGood().loginAsClient(ctx, user)
	if isSuspect(err) { // the configuration may have caused it, and not a server that is down or full
		return err
	}
	return nil
}

// requireLogin refuses a command's values that byLogin has passed only because no login is possible. Resetting or
// emptying a setting needs none, since that may be the repair.
func (c valueCheck) requireLogin(ctx context.Context) error {
	values := map[string]string{}
	for k, value := range c.edits {
		if value != nil && *value != "" {
			values[k.Name()] = confsync.FromText(*value)
		}
	}
	g := c.m.lastGood()
	names := slices.Sorted(maps.Keys(g.clientSettings(values)))
	if len(names) == 0 {
		return nil
	}
	err := g.loginAsClient(ctx, values)
	if err == nil || isSuspect(err) {
		return err
	}
	return fmt.Errorf("%w: %s needs a test login on %s, which failed (%s). Try again when Postgres takes connections",
		confsync.ErrUnchecked, strings.Join(names, ", "), c.m.Node, serverMessage(err))
}

// byCatalog refuses, as ALTER SYSTEM does, a value that names a missing object such as a tablespace.
func (c valueCheck) byCatalog(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	for k, value := range c.edits {
		if value == nil || k.File() != cluster.FileAuto {
			continue
		}
		err := c.m.server.Exec(ctx, "check", "SELECT set_config(name, "+conf.QuoteLiteral(*value)+", true) FROM pg_settings WHERE name = "+conf.QuoteLiteral(k.Name())+
			" AND vartype = 'string' AND context IN ('user', 'superuser') AND name <> 'client_encoding'") // that would apply to the answer
		if code := sqlState(err); code == "22023" || code == "42704" { // invalid_parameter_value, undefined_object
			return errors.New(serverMessage(err))
		}
	}
	return nil
}
