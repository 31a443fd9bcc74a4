// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/cgroup"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/data/hacleanup"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// A change of the configuration goes to every node, so one mistake could keep all of them from starting. Each change
// is therefore tried first, and wherever possible Postgres itself is the judge:
//
//   - Settings get a dry start: `postgres -C` on a copy of the files, in a temporary directory. check_paths.go and
//     check_values.go look for what that misses.
//   - Rules, that is pg_hba.conf and pg_ident.conf, are parsed by the views of the running server.
//
// An error that wraps confsync.ErrUnchecked is no verdict: Postgres could not be asked. Throughout, user is all of the
// user's settings by name. The record is what the node remembers of its files: Seen has their accepted values, Base
// the cluster's, and Started those of the last start. A round is one pass of the synchronization in sync.go.
//
// A file is shared if it is replicated between the nodes, which a mounted one is not. Managed settings are those that
// pgquorum sets itself, and corrections are its overrides of values with which a cluster cannot work.

// configChecker has Postgres check a configuration before it counts (PROTOCOL 21.7). It is guarded by configSync.mu.
type configChecker struct {
	verdicts   map[string]checkVerdict // of this round, by the content of the files
	calibrated bool                    // calibrateCheck has run
	valuesOnly bool                    // a preloaded library works only in a real server, so the check loads none
}

type checkVerdict struct {
	sharedMB uint64
	err      error
}

const (
	checkLimit = 20 * time.Second
	// calibrateAfter keeps the first check after a start away from a failover.
	calibrateAfter = 5 * time.Second
	// recheckInterval is how long a verdict on unchanged settings lasts: the files and directories that they name may change.
	recheckInterval = time.Minute
)

// Check returns why Postgres would not accept these changes of the cluster's configuration on this node.
func (m *Manager) Check(ctx context.Context, edits cluster.ConfigEdits) error {
	c := &m.config
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checker.verdicts = nil
	files, settings := m.configFiles(), cluster.ConfigEdits{}
	for k, value := range edits {
		if k.IsSetting() {
			settings[k] = value
			continue
		}
		if path := files.Paths[k.File()]; !files.Shared(path) {
			return fmt.Errorf("%s uses the mounted file %s, which is its own: edit that on each node", m.Node, path)
		}
		if err := m.checkConfig(ctx, files, c.record.Seen, cluster.ConfigEdits{k: value}); err != nil {
			return err
		}
		if err := m.checkNoEditLost(ctx, files, k, value); err != nil {
			return err
		}
	}
	if len(settings) == 0 {
		return nil
	}
	for k, value := range settings { // in a file, such a value is overridden with a warning instead
		if value == nil {
			continue
		}
		if all := m.corrections(map[string]string{k.Name(): *value}); len(all) > 0 && all[0].Name == k.Name() {
			return unworkable(all[0], *value)
		}
	}
	if err := m.checkConfig(ctx, files, c.record.Seen, settings); err != nil {
		return err
	}
	check := valueCheck{m, settings}
	if err := check.byCatalog(ctx); err != nil {
		return err
	}
	return check.requireLogin(ctx)
}

// checkNoEditLost refuses new rules that would replace an edit which does not count yet (PROTOCOL 21.10).
func (m *Manager) checkNoEditLost(ctx context.Context, files *confsync.Files, k cluster.ConfigKey, value *string) error {
	r := &m.config.record
	text, err := files.Text(k.File())
	same := func(known *string) bool { return cluster.SameValue(k, &text, known) }
	if edited := err == nil && !same(r.Seen.Get(k)) && !same(r.Base.Get(k)) && !same(value); !edited {
		return nil
	}
	lost := fmt.Sprintf("this would discard an edit of %s, or of a file that it names, on %s", k.File(), m.Node)
	main, _ := os.ReadFile(files.Paths[k.File()]) // just read; unlike text, it has the user's line numbers
	if err := m.checkRules(ctx, k.File(), string(main)); err != nil && !errors.Is(err, confsync.ErrUnchecked) {
		return fmt.Errorf("%s. That edit is not replicated, because it is invalid (%w). Correct or undo it, and run pgquorum reload first", lost, err)
	}
	return errors.New(lost + ". That edit is not replicated yet: run pgquorum reload first")
}

func unworkable(c conf.Correction, value string) error {
	return fmt.Errorf("a cluster cannot work with %s = %s: %s", c.Name, value, c.Why)
}

// checkConfig returns why Postgres would not accept base with these edits, which are all settings or one whole file. It
// changes only a copy of files. It is confsync.Input.Check.
func (m *Manager) checkConfig(ctx context.Context, files *confsync.Files, base cluster.ConfigValues, edits cluster.ConfigEdits) error {
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	for k, text := range edits {
		if !k.IsSetting() && text != nil {
			return m.checkRules(ctx, k.File(), confsync.FromText(*text))
		}
	}
	files = files.Copy()
	found, err := files.Values()
	if err == nil {
		changes := found.EditsTo(base.With(edits))
		maps.DeleteFunc(changes, func(k cluster.ConfigKey, _ *string) bool {
			return !k.IsSetting() || !files.Shared(files.Paths[k.File()])
		})
		err = files.Apply(changes, false)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", confsync.ErrUnchecked, err)
	}
	return m.checkSettingsFiles(ctx, files, edits)
}

// checkSettingsFiles checks files that have these edits.
func (m *Manager) checkSettingsFiles(ctx context.Context, files *confsync.Files, edits cluster.ConfigEdits) error {
	changed := edits.Names()
	lines, user, err := m.allSettings(files)
	if err != nil {
		return err
	}
	if err := m.checkForCluster(user, changed); err != nil {
		return err
	}
	// unshadowed repeats the edits in a form that Postgres checks even if a later line overrides them.
	v := m.dryStart(ctx, append(unshadowed(files, edits), lines...), user)
	if v.err == nil && !pgmajors.SharedMemorySize.In(m.server.Major()) {
		v.err = m.checkBeyondParsing(user, changed)
	}
	// A dry start allocates no shared memory, so it cannot fail for lack of it.
	if limit := memoryLimit(); v.err == nil && slices.Contains(changed, "shared_buffers") && limit > 0 && v.sharedMB > limit>>20 {
		return fmt.Errorf("that needs %s of shared memory, and %s has %s of memory", bytesize.Format(v.sharedMB<<20), m.Node, bytesize.Format(limit))
	}
	if v.err != nil {
		return v.err
	}
	if err := m.checkPaths(user); err != nil {
		return err
	}
	check := valueCheck{m, edits}
	if err := check.bySlots(user); err != nil {
		return err
	}
	if err := check.byLibraries(ctx, lines, user); err != nil {
		return err
	}
	return check.byLogin(ctx, user)
}

// allSettings returns the lines of both settings files, and the values that result with the command line.
func (m *Manager) allSettings(files *confsync.Files) (lines []confsync.Line, user map[string]string, err error) {
	user = map[string]string{}
	for _, file := range []cluster.ConfigFile{cluster.FileConf, cluster.FileAuto} {
		if files.Paths[file] == "" {
			continue
		}
		more, err := files.Lines(file)
		if err != nil {
			return nil, nil, err
		}
		for _, l := range more {
			switch {
			case l.Missing != nil:
				return nil, nil, fmt.Errorf("line %d of %s: %w", l.Number, l.Path, l.Missing)
			case l.Directive, l.Name == "data_directory", file == cluster.FileAuto && guc.BlocksReplication(l.Name, l.Value):
			case guc.IsManaged(l.Name): // its value does not count, but this Postgres may not know the name
				lines = append(lines, l)
			default:
				lines, user[l.Name] = append(lines, l), l.Value
			}
		}
	}
	for _, s := range m.Args.Settings {
		user[s.Name] = s.Value
	}
	return lines, user, nil
}

// reloadedCorrections are the settings that conf.Corrections overrides at a start, and that a reload would apply before.
var reloadedCorrections = []string{
	"wal_sender_timeout", "wal_receiver_timeout", "transaction_timeout", "pre_auth_delay", "post_auth_delay", "db_user_namespace", "ssl_max_protocol_version",
}

// checkForCluster refuses values that suit a single server, but not a cluster.
func (m *Manager) checkForCluster(user map[string]string, changed []string) error {
	for _, c := range m.corrections(user) {
		if slices.Contains(changed, c.Name) && slices.Contains(reloadedCorrections, c.Name) {
			return unworkable(c, user[c.Name])
		}
	}
	if slices.Contains(changed, "wal_level") && !conf.AllowsLogicalSlots(m.server.Major(), user["wal_level"]) && hacleanup.HasLogicalSlots(m.DataDir) {
		return errors.New("logical replication slots need wal_level = logical: drop them first")
	}
	return m.checkTLS(user)
}

// dryStart runs `postgres -C shared_memory_size` in a directory of its own. That does all that a start does before it
// allocates memory: it parses the settings, checks them against each other, and loads libraries and certificates.
// Postgres 14 only parses them.
func (m *Manager) dryStart(ctx context.Context, lines []confsync.Line, user map[string]string) checkVerdict {
	k := &m.config.checker
	text := joinLines(lines)
	if v, known := k.verdicts[text]; known {
		return v
	}
	dir := filepath.Join(m.RunDir, "check")
	defer func() { _ = os.RemoveAll(dir) }()
	args, err := m.prepareDryStart(dir, text, user)
	if err != nil {
		return checkVerdict{err: fmt.Errorf("%w: %w", confsync.ErrUnchecked, err)}
	}
	var messages []string
	out, refused, err := m.server.Run(ctx, args, func(line string) { messages = append(messages, line) })
	v := checkVerdict{sharedMB: parseUint(strings.TrimSpace(out))}
	if args[1] == "shared_buffers" { // in blocks of 8 kB
		v.sharedMB >>= 7
	}
	if refused {
		v.err = errors.New(describeRefusal(messages, filepath.Join(dir, "user.conf"), lines))
	} else if err != nil { // perhaps a fence has killed it
		return checkVerdict{err: fmt.Errorf("%w: %w", confsync.ErrUnchecked, err)}
	}
	if k.verdicts == nil {
		k.verdicts = map[string]checkVerdict{}
	}
	k.verdicts[text] = v
	return v
}

func joinLines(lines []confsync.Line) string {
	var text strings.Builder
	for _, l := range lines {
		text.WriteString(l.Text + "\n")
	}
	return text.String()
}

var tlsFileSettings = []string{"ssl_cert_file", "ssl_key_file", "ssl_ca_file", "ssl_crl_file", "ssl_crl_dir", "ssl_dh_params_file"}

// prepareDryStart makes dir look like a data directory with these settings, and returns the arguments for postgres. The
// files are generated as for a real start. Relative names of TLS files are resolved in the real data directory.
func (m *Manager) prepareDryStart(dir, settings string, user map[string]string) (args []string, err error) {
	user = maps.Clone(user)
	var overrides []guc.Setting
	for _, c := range m.corrections(user) {
		user[c.Name], overrides = c.Value, append(overrides, c.Setting)
	}
	for _, name := range tlsFileSettings {
		if user[name] != "" {
			overrides = append(overrides, guc.Setting{Name: name, Value: m.resolveInDataDir(user[name])})
		}
	}
	managed, err := m.managedText(conf.ManagedParams{Version: m.server.Major(), SyncCommit: "on", User: user})
	if err != nil {
		return nil, err
	}
	params := m.mainParams(user, overrides)
	params.UserFile, params.ManagedFile = filepath.Join(dir, "user.conf"), filepath.Join(dir, "managed.conf")
	params.CommandLine = slices.DeleteFunc(params.CommandLine, func(s guc.Setting) bool { return s.Name == "data_directory" })
	err = errors.Join(os.RemoveAll(dir), os.MkdirAll(filepath.Join(dir, "global"), 0o700))
	for name, text := range map[string]string{"postgresql.conf": m.mainText(params), "user.conf": settings, "managed.conf": managed, "postgresql.auto.conf": ""} {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	for _, name := range []string{"PG_VERSION", "global/pg_control", "server.crt", "server.key"} {
		err = errors.Join(err, os.Symlink(m.dataFile(name), filepath.Join(dir, name)))
	}
	ask := "shared_memory_size"
	if m.config.checker.valuesOnly || !pgmajors.SharedMemorySize.In(m.server.Major()) {
		ask = "shared_buffers" // which Postgres prints before it loads anything
	}
	args = append([]string{"-C", ask, "-D", dir}, m.Args.Keep...)
	for _, s := range append(overrides, guc.Setting{Name: "log_destination", Value: "stderr"}, guc.Setting{Name: "log_line_prefix"}) {
		args = append(args, "-c", s.Name+"="+s.Value)
	}
	return args, err
}

// describeRefusal joins the messages of a failed check, with the places of the user's files instead of the check's.
func describeRefusal(messages []string, file string, lines []confsync.Line) string {
	place := regexp.MustCompile(`(?:file )?"` + regexp.QuoteMeta(file) + `",? line (\d+)`)
	var parts []string
	for _, m := range messages {
		if _, text, found := strings.Cut(m, ":  "); found { // after the severity
			m = text
		}
		if m = strings.TrimPrefix(m, "postgres: "); m == "" || (strings.Contains(m, filepath.Dir(file)) && !place.MatchString(m)) {
			continue
		}
		for _, l := range lines { // see unshadowed
			m = strings.ReplaceAll(m, `"`+strings.ToUpper(l.Name)+`"`, `"`+l.Name+`"`)
		}
		m = place.ReplaceAllStringFunc(m, func(at string) string {
			if n, _ := strconv.Atoi(place.FindStringSubmatch(at)[1]); n >= 1 && n <= len(lines) {
				return lines[n-1].Path
			}
			return at
		})
		if !slices.Contains(parts, m) {
			parts = append(parts, m)
		}
	}
	return fmt.Sprintf("%.600s", cmp.Or(strings.Join(parts, ". "), "postgres exited without a message"))
}

// memoryLimit is the memory of the container or else the machine, in bytes; zero: unknown.
func memoryLimit() uint64 {
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) != nil {
		return 0
	}
	self, _ := os.ReadFile(cgroup.Self) // without it, the root of the hierarchy counts
	if limit := cgroup.MemoryLimit(cgroup.Dir, string(self)); limit > 0 {
		return uint64(limit)
	}
	return info.Totalram * uint64(info.Unit)
}

// judgeFiles records whether Postgres would start with the files as they are. Edits that wait for a reload are checked
// before the start, and taken back if need be.
func (m *Manager) judgeFiles(ctx context.Context, files *confsync.Files) {
	c := &m.config
	lines, _, err := m.allSettings(files)
	// own are the lines of mounted files, which no merge has checked. c.invalid is the last error found in the files,
	// and verdicts is empty unless this round has tried something.
	own := slices.DeleteFunc(lines, func(l confsync.Line) bool { return l.Shared })
	if err == nil && c.invalid == "" && c.running.checked && slices.Equal(own, c.running.ownLines) && len(c.checker.verdicts) == 0 {
		return // nothing has changed since the start, or the last check
	}
	c.running.ownLines, c.running.checked = own, true
	switch err = m.checkConfig(ctx, files, c.record.Seen, nil); {
	case err == nil:
		c.invalid = ""
	case !errors.Is(err, confsync.ErrUnchecked):
		c.invalid = err.Error()
	}
}

// calibrateCheck checks, once, the files with which Postgres is running. If that fails, the check is at fault: some
// preloaded library fails in a dry start, and every change would be refused. Later checks then load no libraries.
func (m *Manager) calibrateCheck(ctx context.Context, s Postmaster) {
	c := &m.config
	if c.checker.calibrated || (time.Since(s.Began) < calibrateAfter && c.invalid == "") {
		return
	}
	c.checker.calibrated, c.checker.verdicts = true, nil
	files := m.configFiles()
	if _, user, err := m.allSettings(files); err != nil || user["shared_preload_libraries"] == "" || user["shared_preload_libraries"] != s.Preload {
		return
	}
	if err := m.checkConfig(ctx, files, c.record.Started, nil); err != nil && !errors.Is(err, confsync.ErrUnchecked) {
		m.Log.Info("changed settings are checked without loading libraries", "reason", err.Error())
		// Without c.last, the next round is due at once.
		c.checker.valuesOnly, c.last = true, nil
	}
}

// restartOnlyNames returns a test for the settings that only a start puts into effect. It holds for those of libraries
// too, which Postgres does not list.
func (m *Manager) restartOnlyNames(ctx context.Context) func(name string) bool {
	reloadable := map[string]bool{}
	out, _, _ := m.server.Run(ctx, []string{"--describe-config"}, nil) // without the list, all count
	for line := range strings.Lines(out) {
		if f := strings.Split(line, "\t"); len(f) > 1 {
			reloadable[strings.ToLower(f[0])] = f[1] != "postmaster"
		}
	}
	return func(name string) bool { return !reloadable[name] }
}

// checkRules checks the text of a pg_hba.conf or pg_ident.conf.
func (m *Manager) checkRules(ctx context.Context, file cluster.ConfigFile, text string) error {
	name, path := string(file), m.UserFile(string(file))
	if file == cluster.FileHBA && !conf.AdmitsClients(conf.ReadHBA(hbaOverlay{path, []byte(text)}, path)) {
		return errors.New("with these rules no client could connect over the network")
	}
	cause, err := m.parseRules(ctx, file, path, text)
	if cause != "" {
		return errors.New(name + ": " + cause)
	}
	return err
}

// parseRules returns the first error that the running Postgres finds in a text, or "". Its views read only the file in
// use, so the text takes that place for a moment, without a reload.
func (m *Manager) parseRules(ctx context.Context, file cluster.ConfigFile, path, text string) (string, error) {
	if file != cluster.FileHBA && !pgmajors.IdentView.In(m.server.Major()) {
		return "", nil // a reload ignores a pg_ident.conf with errors, and a start falls back
	}
	if m.InPlace.readsUserRules() {
		return m.parseUserRules(ctx, file, path, text)
	}
	// The generated pg_hba.conf is also the gate, which keeps clients out during a promotion. The text would open a
	// closed one, so the gate must be open, and stay so meanwhile.
	ctx, cancel := context.WithTimeout(ctx, time.Second) // a failover may be waiting for the gate
	defer cancel()
	m.gate.switchMu.Lock()
	defer m.gate.switchMu.Unlock()
	gate := m.gate.snapshot()
	if _, started, _ := m.server.State(); !started || gate.closed {
		return "", confsync.ErrUnchecked
	}
	candidate := ruleVersion{file: file, path: path, given: text, inForce: text}
	_, err := m.writeHBA() // it takes up an edit of the generated file
	if err == nil {
		_, err = writeIfChanged(m.confFile(string(file)), m.renderRules(candidate), durable.Replace)
	}
	cause := ""
	if err == nil {
		cause, err = m.lastGood().ruleError(ctx, candidate)
	}
	if _, restoreErr := m.writeHBA(); err != nil || restoreErr != nil {
		return "", fmt.Errorf("%w: %w", confsync.ErrUnchecked, errors.Join(err, restoreErr))
	}
	return cause, nil
}
