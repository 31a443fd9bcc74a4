// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/internal/pgctl/hacleanup"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/gate"
	"github.com/pgquorum/pgquorum/pgctl/upstream"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Settings are the managed settings that change while the cluster runs.
type Settings struct {
	SyncNames []string // the standbys that commits wait for; empty only if SyncK is 0 (PROTOCOL 3.1.e)
	SyncK     int
	Awaited   []string // the slots of those standbys for which logical consumers wait (PROTOCOL 12.8)
	// SyncCommit is synchronous_commit: on (default), or local in async mode.
	SyncCommit string
	// Recovery: Postgres is in recovery, or will be started in recovery.
	Recovery bool
	// WALInitZero overrides wal_init_zero; nil keeps the user's value.
	WALInitZero *bool
}

// Nobody returns the settings of a node that is not the primary. Its commits wait for a standby that does not exist.
func Nobody() Settings {
	return Settings{SyncNames: []string{conf.NobodyName}, SyncK: 1, SyncCommit: "on", Recovery: true}
}

func (s Settings) names() (string, error) { return conf.SyncNames(s.SyncNames, s.SyncK) }

func (s Settings) commit() string {
	if s.SyncCommit == "" {
		return "on"
	}
	return s.SyncCommit
}

// keepAllWAL is the largest possible wal_keep_size, in MB.
const keepAllWAL = "2147483647"

// writeAll writes all generated files before a start.
func (p *Postgres) writeAll(spec StartSpec) error {
	var extra []guc.Setting
	if spec.KeepWAL {
		extra = append(extra, guc.Setting{Name: "wal_keep_size", Value: keepAllWAL},
			guc.Setting{Name: "max_slot_wal_keep_size", Value: "-1"})
	}
	var limits map[string]int
	if c, err := wal.ReadControl(p.opt.DataDir); err == nil && spec.Settings.Recovery {
		limits = c.Limits
	}
	user := p.userSettings()
	corrected := p.correct(user)
	raised := slices.Concat(corrected, conf.Raised(user, limits))
	p.mu.Lock()
	p.extra, p.limits, p.raised, p.closed, p.closing, p.checked, p.copies, p.refuses = extra, limits, raised, spec.GateClosed, nil, false, false, false
	p.started = user
	p.mu.Unlock()
	if err := p.writeTLS(user); err != nil {
		return err
	}
	space, _ := p.Space() // without it, the volume counts as a large one
	main := conf.Main(conf.MainParams{
		Disk: space.Size, HostNetwork: hostNetwork(),
		UserFile: p.userConf(), ManagedFile: p.confFile("managed.conf"), User: user,
		Cert: p.certFile("server.crt"), Key: p.certFile("server.key"), CertInData: exists(p.dataFile("server.crt")),
		CommandLine: slices.Concat(p.locations(user), p.args.Settings, raised), Environment: upstream.Settings(p.opt.Env),
	})
	if _, err := writeChanged(p.confFile("postgresql.conf"), []byte(main), p.save); err != nil {
		return err
	}
	if _, err := p.writeManaged(spec.Settings, true); err != nil {
		return err
	}
	_, err := p.writeGate()
	return err
}

// userConf is the user's postgresql.conf; empty when there is none. If the user named one outside the data directory,
// it is returned even when it is missing, so that Postgres refuses to start and says why.
func (p *Postgres) userConf() string {
	if f := p.userFile("postgresql.conf"); exists(f) || filepath.Dir(f) != filepath.Clean(p.opt.DataDir) {
		return f
	}
	return ""
}

func (p *Postgres) certFile(name string) string {
	if len(p.creds().Cert) == 0 {
		return ""
	}
	return p.confFile(name)
}

// writeTLS writes our certificate, and refuses TLS settings with which replication could not work.
func (p *Postgres) writeTLS(user map[string]string) error {
	if p.opt.ReplTLS {
		if v, set := user["ssl"]; set && !guc.On(v) {
			return fmt.Errorf("write settings: ssl is %s, but replication uses TLS: set PGQUORUM_REPLICATION_TLS=off", v)
		}
		if file := user["ssl_cert_file"]; file != "" {
			if err := checkCertificate(p.inData(file)); err != nil {
				return err
			}
		}
	}
	c := p.creds()
	for name, data := range map[string][]byte{"server.crt": c.Cert, "server.key": c.Key, "root.crt": c.Root} {
		if len(data) == 0 {
			continue
		}
		if _, err := writeChanged(p.confFile(name), data, p.save); err != nil {
			return err
		}
	}
	return nil
}

func (p *Postgres) inData(file string) string {
	if strings.HasPrefix(file, "/") {
		return file
	}
	return p.dataFile(file)
}

func (p *Postgres) writeManaged(s Settings, durably bool) (changed bool, err error) {
	p.setting.Lock()
	defer p.setting.Unlock()
	return p.write(s, durably)
}

func (p *Postgres) write(s Settings, durably bool) (changed bool, err error) {
	p.mu.Lock()
	extra, limits, copies, refuses := p.extra, p.limits, p.copies && s.Recovery, p.refuses
	p.mu.Unlock()
	text, err := conf.Managed(conf.ManagedParams{
		Version: p.major(), SyncNames: s.SyncNames, SyncK: s.SyncK, SyncCommit: s.commit(), Recovery: s.Recovery,
		WALInitZero: s.WALInitZero, SlotName: SlotName(p.opt.Incarnation),
		Awaited: s.Awaited, CopySlots: copies, Feedback: copies || s.Recovery && hacleanup.Logical(p.opt.DataDir),
		User: p.userSettings(), Limits: limits, Extra: extra, ReadOnly: refuses,
	})
	if err != nil {
		return false, err
	}
	write := p.replace
	if durably {
		write = p.save
	}
	if changed, err = writeChanged(p.confFile("managed.conf"), []byte(text), write); err != nil {
		return false, err
	}
	p.mu.Lock()
	p.applied, p.checked = s, p.checked && !changed
	p.mu.Unlock()
	return changed, nil
}

// HBAText is the content of pg_hba.conf: our lines, then either a closed gate or a copy of the user's file. Opening
// or closing the gate does not change from where standbys may come.
func (p *Postgres) HBAText(closed bool) []byte {
	p.mu.Lock()
	from := p.admitted
	p.mu.Unlock()
	return p.hbaText(closed, from, p.userSettings)
}

func (p *Postgres) hbaText(closed bool, from []string, user func() map[string]string) []byte {
	file := p.userFileBy("pg_hba.conf", user)
	text := p.rules.read(file, p.goodRules())
	return []byte(conf.HBA(conf.HBAParams{
		ReplUser: p.opt.ReplUser, ReplTLS: p.opt.ReplTLS, LocalPassword: p.opt.OSUser == "", From: from,
		Closed: closed, Probe: gate.ProbeLine, User: string(text), UserFile: file, HostNetwork: hostNetwork(),
	}))
}

// stripAutoFile removes managed settings from postgresql.auto.conf. Postgres must be down.
func (p *Postgres) stripAutoFile() ([]guc.Setting, error) {
	path := p.dataFile("postgresql.auto.conf")
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // data taken over from elsewhere may have none
	}
	if err != nil {
		return nil, fmt.Errorf("read postgresql.auto.conf: %w", err)
	}
	out, removed := conf.StripManaged(string(text))
	if len(removed) == 0 {
		return nil, nil
	}
	return removed, p.save(path, []byte(out))
}

// Apply writes the managed settings durably and makes a running Postgres read them. Sessions may still use the old
// values when it returns: see Settle and CheckSettings.
func (p *Postgres) Apply(ctx context.Context, s Settings) error {
	if _, err := p.writeManaged(s, true); err != nil {
		return fmt.Errorf("apply settings: %w", err)
	}
	return p.reload()
}

// QuickWAL sets whether Postgres creates WAL segments without filling them with zeros (PROTOCOL 12.2.b). Turning it
// on takes effect at the next reload, turning it off at once.
func (p *Postgres) QuickWAL(on bool) error {
	p.setting.Lock()
	defer p.setting.Unlock()
	p.mu.Lock()
	s, checked := p.applied, p.checked
	p.mu.Unlock()
	if on == (s.WALInitZero != nil) {
		return nil
	}
	s.WALInitZero = nil
	if on {
		s.WALInitZero = new(bool)
	}
	if _, err := p.write(s, false); err != nil {
		return fmt.Errorf("set wal_init_zero: %w", err)
	}
	p.mu.Lock()
	p.checked = checked
	p.mu.Unlock()
	if on {
		return nil
	}
	return p.reload()
}

// Reload writes the generated files again, because the user's files may have changed, and makes Postgres read them.
func (p *Postgres) Reload() error {
	p.rules.again()
	if err := p.remakeManaged(); err != nil {
		return fmt.Errorf("reload postgres: %w", err)
	}
	if _, err := p.remakeGate(); err != nil {
		return fmt.Errorf("reload postgres: %w", err)
	}
	return p.reload()
}

// remakeManaged writes the managed settings again as they were applied last. They depend on the user's settings,
// which may have changed.
func (p *Postgres) remakeManaged() error {
	p.setting.Lock()
	defer p.setting.Unlock()
	p.mu.Lock()
	s, running := p.applied, p.server != nil
	p.mu.Unlock()
	if !running {
		return nil
	}
	_, err := p.write(s, true)
	return err
}

func (p *Postgres) reload() error {
	p.mu.Lock()
	s := p.server
	p.mu.Unlock()
	if s == nil {
		return nil
	}
	return s.child.Signal(syscall.SIGHUP)
}

// UndoOverrides removes managed settings that somebody has changed by ALTER SYSTEM, and returns them.
func (p *Postgres) UndoOverrides(ctx context.Context) ([]guc.Setting, error) {
	path := p.dataFile("postgresql.auto.conf")
	seen := stamp(path)
	p.mu.Lock()
	same := seen == p.autoSeen
	p.mu.Unlock()
	if same {
		return nil, nil
	}
	text, err := os.ReadFile(path)
	if err != nil && !os.IsNotExist(err) {
		return nil, fmt.Errorf("undo overrides: %w", err)
	}
	_, found := conf.StripManaged(string(text))
	if len(found) == 0 {
		p.mu.Lock()
		p.autoSeen = seen
		p.mu.Unlock()
		if p.undoing.Swap(false) {
			return nil, p.reload()
		}
		return nil, nil
	}
	// Postgres itself removes them: it holds the lock that keeps a simultaneous ALTER SYSTEM from losing this change.
	for _, s := range found {
		if _, err := p.run(ctx, "undo", "ALTER SYSTEM RESET "+s.Name); err != nil {
			p.undoing.Store(true)
			return found, fmt.Errorf("undo override of %s: %w", s.Name, err)
		}
	}
	return found, p.reload()
}

// CheckSettings returns an error unless a new session shows the managed settings that were applied last (PROTOCOL
// 5.7.e). It does not ask again once that was seen.
func (p *Postgres) CheckSettings(ctx context.Context) error {
	p.mu.Lock()
	checked := p.checked
	p.mu.Unlock()
	if checked {
		return nil
	}
	_, err := p.checkSettings(ctx)
	return err
}

// AwaitSettings waits until a new session shows the managed settings that were applied last.
func (p *Postgres) AwaitSettings(ctx context.Context) error {
	_, err := p.awaitSettings(ctx)
	return err
}

func (p *Postgres) awaitSettings(ctx context.Context) (loaded string, err error) {
	err = poll(ctx, 5*time.Millisecond, func() (done bool, err error) {
		if loaded, err = p.checkSettings(ctx); err != nil {
			if errors.Is(err, errUnsettled) {
				return false, nil
			}
			return false, err
		}
		return true, nil
	})
	return loaded, err
}

// checkSettings opens a new session and compares its settings. It returns the time at which Postgres had loaded them.
func (p *Postgres) checkSettings(ctx context.Context) (loaded string, err error) {
	p.mu.Lock()
	want := p.applied
	p.mu.Unlock()
	names, err := want.names()
	if err != nil {
		return "", err
	}
	s, err := p.connect(ctx, "check", nil)
	if err != nil {
		return "", err
	}
	defer s.close()
	// The owner of the database may have set another synchronous_commit for it, and our sessions set their own. So the
	// value in the file is read from a setting that nobody else changes.
	out, err := s.query(ctx, `SELECT current_setting('synchronous_standby_names'), current_setting('`+conf.SyncCommitSaid+`', true),
		current_setting('fsync'), current_setting('full_page_writes'), current_setting('restart_after_crash'),
		current_setting('primary_conninfo'), pg_conf_load_time()::text`)
	if err != nil {
		return "", fmt.Errorf("check settings: %w", err)
	}
	for i, w := range []struct{ name, value string }{
		{"synchronous_standby_names", names},
		{"synchronous_commit", want.commit()},
		{"fsync", "on"},
		{"full_page_writes", "on"},
		{"restart_after_crash", "off"},
		{"primary_conninfo", p.connInfo()},
	} {
		if got := out[0][0][i]; got != w.value {
			return "", fmt.Errorf("check settings: %s is %q, not %q: %w", w.name, got, w.value, errUnsettled)
		}
	}
	p.mu.Lock()
	same := reflect.DeepEqual(p.applied, want)
	p.checked = p.checked || same
	p.mu.Unlock()
	return out[0][0][6], nil
}

// errUnsettled means that a new session does not show a setting yet.
var errUnsettled = errors.New("not in force")

// SettleSpec describes a change of the quorum.
type SettleSpec struct {
	FromZero  bool // commits waited for no standby before (PROTOCOL 3.3.e)
	FromAsync bool // sessions may still run with synchronous_commit=local (PROTOCOL 3.3.f)
	NoBarrier bool // commits wait for no standby from now on, or the mode is async
}

// maxBarriers limits how many barriers may wait at once. Each is a session that waits and is never cancelled.
const maxBarriers = 3

// Settle returns once every later commit waits for the standbys in the settings that were applied last, and a barrier
// written after that was acknowledged by them (PROTOCOL 3.3.a (2) and (3)). It may be called again after an error.
func (p *Postgres) Settle(ctx context.Context, spec SettleSpec) (cluster.LSN, error) {
	loaded, err := p.awaitSettings(ctx)
	if err != nil {
		return 0, fmt.Errorf("settle: %w", err)
	}
	s, err := p.connect(ctx, "settle", nil)
	if err != nil {
		return 0, fmt.Errorf("settle: %w", err)
	}
	defer s.close()
	if err := endOldSenders(ctx, s, loaded); err != nil {
		return 0, fmt.Errorf("settle: %w", err)
	}
	if spec.FromZero {
		if _, err := s.query(ctx, "CHECKPOINT; CHECKPOINT"); err != nil {
			return 0, fmt.Errorf("settle: %w", err)
		}
	}
	if spec.FromAsync {
		if err := awaitStatements(ctx, s, loaded); err != nil {
			return 0, fmt.Errorf("settle: wait for running statements: %w", err)
		}
	}
	commit := "on"
	if spec.NoBarrier {
		commit = "local"
	}
	return p.barrier(ctx, "barrier", commit)
}

// endOldSenders ends every WAL sender that is older than the reload, because each keeps its own copy of the list of
// standbys. Those of a base backup use a name that is in no list, and may stay.
func endOldSenders(ctx context.Context, s *session, loaded string) error {
	return poll(ctx, 2*time.Millisecond, func() (bool, error) {
		out, err := s.query(ctx, `SELECT pg_terminate_backend(pid) FROM pg_stat_replication
			WHERE backend_start < '`+loaded+`'::timestamptz AND state <> 'backup'
			AND NOT (application_name = 'pg_basebackup' AND sync_priority = 0)`)
		return err == nil && len(out[0]) == 0, err
	})
}

func awaitStatements(ctx context.Context, s *session, loaded string) error {
	return poll(ctx, 20*time.Millisecond, func() (bool, error) {
		out, err := s.query(ctx, `SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'
			AND state IN ('active', 'fastpath function call') AND query_start < '`+loaded+`'::timestamptz
			AND pid <> pg_backend_pid() AND usename <> '`+conf.LocalRole+`'`)
		return err == nil && out[0][0][0] == "0", err
	})
}

// barrier writes a WAL record that a commit waits for. It uses a transactional logical message: that takes a
// transaction id and writes WAL. A transaction id alone would not wait. Those of another name have a limit of their own.
func (p *Postgres) barrier(ctx context.Context, name, commit string) (cluster.LSN, error) {
	out, err := p.ask(ctx, forLooking, "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgquorum_"+name+"' AND usename = '"+conf.LocalRole+"'")
	if err != nil {
		return 0, fmt.Errorf("write barrier: %w", err)
	}
	if n := out[0][0][0]; len(n) > 1 || n > fmt.Sprint(maxBarriers) {
		return 0, fmt.Errorf("write barrier: %s earlier ones still wait for standbys", n)
	}
	b, err := p.connect(ctx, name, map[string]string{"synchronous_commit": commit, "client_min_messages": "warning"})
	if err != nil {
		return 0, fmt.Errorf("write barrier: %w", err)
	}
	defer b.close()
	out, err = b.query(ctx, "SELECT pg_logical_emit_message(true, '"+cluster.MessagePrefix+"', 'barrier')")
	if err != nil {
		return 0, fmt.Errorf("write barrier: %w", err)
	}
	// When the wait is cancelled, Postgres reports success with a warning: the message is in our WAL, but no standby
	// has acknowledged it.
	if w := b.warning.Load(); w != nil {
		return 0, fmt.Errorf("write barrier: %s", *w)
	}
	return cluster.ParseLSN(out[0][0][0])
}
