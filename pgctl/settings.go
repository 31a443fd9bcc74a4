// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/internal/confsync"
	"github.com/pgquorum/pgquorum/internal/hacleanup"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl/conf"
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

func (s Settings) standbyNames() (string, error) { return conf.SyncNames(s.SyncNames, s.SyncK) }

func (s Settings) syncCommit() string {
	if s.SyncCommit == "" {
		return "on"
	}
	return s.SyncCommit
}

// StandbySettings returns the settings of a node that is not the primary. Its commits wait for a standby that does not
// exist.
func StandbySettings() Settings {
	return Settings{SyncNames: []string{conf.PlaceholderStandby}, SyncK: 1, SyncCommit: "on", Recovery: true}
}

// managedConfig tracks managed.conf, the file of the settings that pgquorum controls.
type managedConfig struct {
	// writeMu is held while managed.conf is written, and while pg_hba.conf is written without opening or closing the
	// gate.
	writeMu sync.Mutex
	undoing atomic.Bool // an ALTER SYSTEM override may be gone from its file, and still be in effect

	mu    sync.Mutex
	state managedState
}

// connInfo is the value of primary_conninfo in the managed file.
func (m *managedConfig) connInfo() string {
	if slices.Contains(m.snapshot().extra, syncInTemplate) {
		return syncInTemplate.Value
	}
	return conf.ConnInfo
}

func (m *managedConfig) snapshot() managedState {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state
}

// update changes the state under the lock, and returns what it was before.
func (m *managedConfig) update(change func(*managedState)) (before managedState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before = m.state
	change(&m.state)
	return before
}

// resetForStart records what a new server starts with.
func (m *managedConfig) resetForStart(user map[string]string, limits map[string]int, extra, raised []guc.Setting) {
	m.update(func(s *managedState) {
		s.userAtStart, s.limits, s.extra, s.raised = user, limits, extra, raised
		s.verified, s.syncSlots, s.readOnly = false, false, false
	})
}

// setApplied records what was written. If the file has changed, it must be verified again.
func (m *managedConfig) setApplied(applied Settings, changed bool) {
	m.update(func(s *managedState) { s.applied, s.verified = applied, s.verified && !changed })
}

// markVerified records that a new session has shown these settings, unless others were applied meanwhile.
func (m *managedConfig) markVerified(shown Settings) {
	m.update(func(s *managedState) { s.verified = s.verified || reflect.DeepEqual(s.applied, shown) })
}

// restoreVerified undoes the effect of setApplied after a write that changed no setting that is verified.
func (m *managedConfig) restoreVerified(before managedState) {
	m.update(func(s *managedState) { s.verified = before.verified })
}

func (m *managedConfig) setAutoConfSeen(seen fileStamp) {
	m.update(func(s *managedState) { s.autoConfSeen = seen })
}

func (m *managedConfig) setReadOnly(on bool) (changed bool) {
	return m.update(func(s *managedState) { s.readOnly = on }).readOnly != on
}

// setSlotSync turns slot synchronization on or off. inTemplate: the slot sync worker must connect to template1.
func (m *managedConfig) setSlotSync(on, inTemplate bool) (before managedState, changed bool) {
	before = m.update(func(s *managedState) {
		extra := s.extra
		if on { // only then, because a change restarts the WAL receiver
			extra = withSyncDatabase(extra, inTemplate)
		}
		changed = s.syncSlots != on || !slices.Equal(s.extra, extra)
		s.syncSlots, s.extra = on, extra
	})
	return before, changed
}

// restoreSlotSync undoes setSlotSync after a failed write.
func (m *managedConfig) restoreSlotSync(before managedState) {
	m.update(func(s *managedState) { s.syncSlots, s.extra = before.syncSlots, before.extra })
}

// managedState is what managed.conf is generated from. Its maps and slices are replaced, never modified.
type managedState struct {
	applied      Settings          // as in the file
	verified     bool              // a new session has shown applied
	syncSlots    bool              // this standby synchronizes the primary's logical slots
	readOnly     bool              // default_transaction_read_only is forced on
	extra        []guc.Setting     // further lines
	userAtStart  map[string]string // the user's settings at the last start
	limits       map[string]int    // max_connections and the like from pg_control, at the last start in recovery
	raised       []guc.Setting     // command-line overrides: corrections, and limits that the user sets too low
	main         string            // the generated postgresql.conf
	autoConfSeen fileStamp         // postgresql.auto.conf, when it last had no override
}

// keepAllWAL is the largest possible wal_keep_size, in MB.
const keepAllWAL = "2147483647"

// writeConfigFiles writes all generated files before a start.
func (p *Postgres) writeConfigFiles(spec StartSpec) error {
	extra := spec.following
	if spec.KeepWAL {
		extra = append(extra, guc.Setting{Name: "wal_keep_size", Value: keepAllWAL},
			guc.Setting{Name: "max_slot_wal_keep_size", Value: "-1"})
	}
	var limits map[string]int
	if c, err := wal.ReadControl(p.opt.DataDir); err == nil && spec.Settings.Recovery {
		last := p.managed.snapshot()
		limits = conf.NeededLimits(p.major(), last.userAtStart, last.limits, c.Limits)
	}
	user := p.userSettings()
	corrected := p.overrideUnworkable(user)
	raised := slices.Concat(corrected, conf.RaisedLimits(user, limits))
	p.managed.resetForStart(user, limits, extra, raised)
	p.gate.reset(spec.GateClosed)
	if err := p.writeTLS(user); err != nil {
		return err
	}
	if err := p.writeMain(); err != nil {
		return err
	}
	if _, err := p.writeManaged(spec.Settings, true); err != nil {
		return err
	}
	_, err := p.writeHBA()
	return err
}

// mainParams are those of the generated postgresql.conf, for a server with these overrides on its command line.
func (p *Postgres) mainParams(user map[string]string, overrides []guc.Setting) conf.MainParams {
	space, _ := p.Space() // without it, the volume counts as a large one
	return conf.MainParams{
		Disk: space.Size, HostNetwork: hostNetwork(), Tuned: p.opt.Tuned,
		UserFile: cmp.Or(p.lastGood().substitute(), p.userConf()), ManagedFile: p.confFile("managed.conf"), User: user,
		Cert: p.certFile("server.crt"), Key: p.certFile("server.key"), CertInData: exists(p.dataFile("server.crt")),
		CommandLine: slices.Concat(p.locationOverrides(user), p.args.Settings, overrides), Environment: upstream.Settings(p.opt.Env),
	}
}

// writeMain generates postgresql.conf, whose defaults depend on the user's settings.
func (p *Postgres) writeMain() error {
	p.managed.writeMu.Lock()
	defer p.managed.writeMu.Unlock()
	if err := p.importSettingsLocked(); err != nil {
		p.opt.Log.Warn("an edit of a generated file is lost", "err", err)
	}
	user, overrides := p.userSettings(), p.managed.snapshot().raised
	for _, s := range overrides {
		user[s.Name] = s.Value
	}
	main := confsync.SealSettings(conf.Main(p.mainParams(user, overrides)), p.userFile("postgresql.conf"))
	p.managed.update(func(s *managedState) { s.main = main })
	_, err := writeIfChanged(p.confFile("postgresql.conf"), []byte(main), p.writer.save)
	return err
}

func (p *Postgres) writeManaged(s Settings, durably bool) (changed bool, err error) {
	p.managed.writeMu.Lock()
	defer p.managed.writeMu.Unlock()
	return p.writeManagedLocked(s, durably)
}

// writeManagedLocked generates managed.conf. The caller holds managed.writeMu.
func (p *Postgres) writeManagedLocked(s Settings, durably bool) (changed bool, err error) {
	st := p.managed.snapshot()
	syncSlots := st.syncSlots && s.Recovery
	text, err := conf.Managed(conf.ManagedParams{
		Version: p.major(), SyncNames: s.SyncNames, SyncK: s.SyncK, SyncCommit: s.syncCommit(), Recovery: s.Recovery,
		WALInitZero: s.WALInitZero, SlotName: SlotName(p.opt.Incarnation),
		Awaited: s.Awaited, CopySlots: syncSlots, Feedback: syncSlots || s.Recovery && hacleanup.HasLogicalSlots(p.opt.DataDir),
		User: p.userSettings(), Limits: st.limits, Extra: st.extra, ReadOnly: st.readOnly,
	})
	if err != nil {
		return false, err
	}
	write := durable.Replace
	if durably {
		write = p.writer.save
	}
	if changed, err = writeIfChanged(p.confFile("managed.conf"), []byte(text), write); err != nil {
		return false, err
	}
	p.managed.setApplied(s, changed)
	return changed, nil
}

// regenerateManaged writes the last applied settings again. They depend on the user's settings, which may have changed.
func (p *Postgres) regenerateManaged() error {
	p.managed.writeMu.Lock()
	defer p.managed.writeMu.Unlock()
	if p.supervisor.current() == nil {
		return nil
	}
	_, err := p.writeManagedLocked(p.managed.snapshot().applied, true)
	return err
}

// Apply writes the managed settings durably and reloads a running Postgres. Sessions may still use the old values when
// it returns: see Settle and CheckSettings.
func (p *Postgres) Apply(ctx context.Context, s Settings) error {
	if _, err := p.writeManaged(s, true); err != nil {
		return fmt.Errorf("apply settings: %w", err)
	}
	return p.signalReload()
}

// SkipWALInitZero sets whether Postgres creates WAL segments without zero-filling them (PROTOCOL 12.2.b). Turning it on
// takes effect at the next reload, turning it off at once.
func (p *Postgres) SkipWALInitZero(on bool) error {
	p.managed.writeMu.Lock()
	defer p.managed.writeMu.Unlock()
	before := p.managed.snapshot()
	s := before.applied
	if on == (s.WALInitZero != nil) {
		return nil
	}
	s.WALInitZero = nil
	if on {
		s.WALInitZero = new(bool)
	}
	if _, err := p.writeManagedLocked(s, false); err != nil {
		return fmt.Errorf("set wal_init_zero: %w", err)
	}
	p.managed.restoreVerified(before)
	if on {
		return nil
	}
	return p.signalReload()
}

// Reload regenerates our files, because the user's may have changed, and reloads Postgres.
func (p *Postgres) Reload() error {
	p.lastGood().beforeReload()
	return p.regenerateAndReload()
}

func (p *Postgres) regenerateAndReload() error {
	if p.Running() {
		if err := errors.Join(p.writeMain(), p.regenerateManaged()); err != nil {
			return fmt.Errorf("reload postgres: %w", err)
		}
	}
	if _, err := p.regenerateHBA(); err != nil {
		return fmt.Errorf("reload postgres: %w", err)
	}
	return p.signalReload()
}

func (p *Postgres) signalReload() error {
	s := p.supervisor.current()
	if s == nil {
		return nil
	}
	return s.child.Signal(syscall.SIGHUP)
}

// CheckSettings returns an error unless a new session shows the last applied settings (PROTOCOL 5.7.e). Success is
// cached.
func (p *Postgres) CheckSettings(ctx context.Context) error {
	if p.managed.snapshot().verified {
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
	err = poll.Until(ctx, 5*time.Millisecond, func() (done bool, err error) {
		if loaded, err = p.checkSettings(ctx); err != nil {
			if errors.Is(err, errNotInEffect) {
				return false, nil
			}
			return false, err
		}
		return true, nil
	})
	return loaded, err
}

// checkSettings compares the settings of a new session with the applied ones. It returns pg_conf_load_time.
func (p *Postgres) checkSettings(ctx context.Context) (loaded string, err error) {
	want := p.managed.snapshot().applied
	names, err := want.standbyNames()
	if err != nil {
		return "", err
	}
	s, err := evenIfFull(p.connect)(ctx, "check", nil)
	if err != nil {
		return "", err
	}
	defer s.close()
	// The owner of the database may have set another synchronous_commit for it, and our sessions set their own. So the
	// value in the file is read from a setting that nobody else changes.
	out, err := s.query(ctx, `SELECT current_setting('synchronous_standby_names'), current_setting('`+conf.SyncCommitMirror+`', true),
		current_setting('fsync'), current_setting('full_page_writes'), current_setting('restart_after_crash'),
		current_setting('primary_conninfo'), pg_conf_load_time()::text`)
	if err != nil {
		return "", fmt.Errorf("check settings: %w", err)
	}
	for i, w := range []struct{ name, value string }{
		{"synchronous_standby_names", names},
		{"synchronous_commit", want.syncCommit()},
		{"fsync", "on"},
		{"full_page_writes", "on"},
		{"restart_after_crash", "off"},
		{"primary_conninfo", p.managed.connInfo()},
	} {
		if got := out[0][0][i]; got != w.value {
			if p.lastGood().unblockReload(ctx) {
				return p.checkSettings(ctx)
			}
			return "", fmt.Errorf("check settings: %s is %q, not %q: %w", w.name, got, w.value, errNotInEffect)
		}
	}
	p.managed.markVerified(want)
	return out[0][0][6], nil
}

// errNotInEffect means that a new session does not show a setting yet.
var errNotInEffect = errors.New("not in effect")
