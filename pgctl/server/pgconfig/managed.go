// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/fswatch"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl/data/hacleanup"
	"github.com/pgquorum/pgquorum/pgctl/replication/upstream"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// The managed settings are those that failover depends on, above all synchronous_standby_names. Postgres reads a
// generated postgresql.conf, which includes the user's file and then managed.conf, so that they win. This file writes
// both, before each start and whenever the node's role or its standbys change.
//
// A reload is asynchronous, and Postgres ignores it altogether if the user's files have a syntax error. So settings
// are applied once they are in the file, but verified only once a new session has shown them. A primary admits no
// client before that (PROTOCOL 5.7.e).
//
// Corrections override values of the user's with which a cluster cannot work, and tuned values are defaults that fit
// the container's size.

// Settings are the managed settings that change while the cluster runs.
type Settings struct {
	SyncNames []string // the standbys that commits wait for; empty only if SyncK is 0 (PROTOCOL 3.1.e)
	SyncK     int      // how many of them each commit waits for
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
func (c *managedConfig) connInfo() string {
	if slices.Contains(c.snapshot().extra, syncInTemplate) {
		return syncInTemplate.Value
	}
	return conf.ConnInfo
}

func (c *managedConfig) snapshot() managedState {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

// update changes the state under the lock, and returns what it was before.
func (c *managedConfig) update(change func(*managedState)) (before managedState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before = c.state
	change(&c.state)
	return before
}

// resetForStart records what a new server starts with.
func (c *managedConfig) resetForStart(user map[string]string, limits map[string]int, extra, raised []guc.Setting) {
	c.update(func(s *managedState) {
		s.userAtStart, s.limits, s.extra, s.raised = user, limits, extra, raised
		s.verified, s.syncSlots, s.readOnly = false, false, false
	})
}

// setApplied records what was written. If the file has changed, it must be verified again.
func (c *managedConfig) setApplied(applied Settings, changed bool) {
	c.update(func(s *managedState) { s.applied, s.verified = applied, s.verified && !changed })
}

// markVerified records that a new session has shown these settings, unless others were applied meanwhile.
func (c *managedConfig) markVerified(shown Settings) {
	c.update(func(s *managedState) { s.verified = s.verified || reflect.DeepEqual(s.applied, shown) })
}

// restoreVerified undoes the effect of setApplied after a write that changed no setting that is verified.
func (c *managedConfig) restoreVerified(before managedState) {
	c.update(func(s *managedState) { s.verified = before.verified })
}

func (c *managedConfig) setAutoConfSeen(seen fswatch.Stamp) {
	c.update(func(s *managedState) { s.autoConfSeen = seen })
}

func (c *managedConfig) setReadOnly(on bool) (changed bool) {
	return c.update(func(s *managedState) { s.readOnly = on }).readOnly != on
}

// setSlotSync turns slot synchronization on or off. inTemplate: the slot sync worker must connect to template1.
func (c *managedConfig) setSlotSync(on, inTemplate bool) (before managedState, changed bool) {
	before = c.update(func(s *managedState) {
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
func (c *managedConfig) restoreSlotSync(before managedState) {
	c.update(func(s *managedState) { s.syncSlots, s.extra = before.syncSlots, before.extra })
}

// managedState is what managed.conf is generated from. Its maps and slices are replaced, never modified.
type managedState struct {
	applied      Settings          // as in the file
	verified     bool              // a new session has shown applied
	syncSlots    bool              // this standby synchronizes the primary's logical slots
	readOnly     bool              // default_transaction_read_only is forced on
	recoveryEnd  string            // recovery_end_command; it outlasts a start
	extra        []guc.Setting     // further lines
	userAtStart  map[string]string // the user's settings at the last start
	limits       map[string]int    // max_connections and the like from pg_control, at the last start in recovery
	raised       []guc.Setting     // command-line overrides: corrections, and limits that the user sets too low
	tuned        []guc.Setting     // what Tune returned at the last start
	main         string            // the generated postgresql.conf
	autoConfSeen fswatch.Stamp     // postgresql.auto.conf, when it last had no override
}

// KeepAllWAL is the largest possible wal_keep_size, in MB.
const KeepAllWAL = "2147483647"

// StartSpec is what the generated files of a start depend on.
type StartSpec struct {
	Settings   Settings
	GateClosed bool          // pg_hba.conf admits only pgquorum's roles
	KeepWAL    bool          // no WAL is recycled, because a rewind may need it
	Extra      []guc.Setting // they take the place of managed settings
}

// WriteFiles writes all generated files before a start.
func (m *Manager) WriteFiles(spec StartSpec) error {
	extra := spec.Extra
	if spec.KeepWAL {
		extra = append(extra, guc.Setting{Name: "wal_keep_size", Value: KeepAllWAL},
			guc.Setting{Name: "max_slot_wal_keep_size", Value: "-1"})
	}
	// A standby needs max_connections and the like at least as high as its primary, whose values are in pg_control.
	var limits map[string]int
	if c, err := wal.ReadControl(m.DataDir); err == nil && spec.Settings.Recovery {
		last := m.managed.snapshot()
		limits = conf.NeededLimits(m.server.Major(), last.userAtStart, last.limits, c.Limits)
	}
	user := m.UserSettings()
	corrected := m.overrideUnworkable(user)
	raised := slices.Concat(corrected, conf.RaisedLimits(user, limits))
	m.managed.resetForStart(user, limits, extra, raised)
	m.retune(user, raised)
	m.gate.reset(spec.GateClosed && m.InPlace == nil)
	if !m.running() {
		m.chooseRules()
	}
	if err := m.writeTLS(user); err != nil {
		return err
	}
	if err := m.writeMain(); err != nil {
		return err
	}
	if _, err := m.writeManaged(spec.Settings, true); err != nil {
		return err
	}
	_, err := m.writeHBA()
	return err
}

// retune runs before a start, because what the tuned values depend on takes effect only then.
func (m *Manager) retune(user map[string]string, overrides []guc.Setting) {
	if m.Tune == nil {
		return
	}
	user = maps.Clone(user)
	for _, s := range overrides {
		user[s.Name] = s.Value
	}
	tuned := m.Tune(user)
	m.managed.update(func(s *managedState) { s.tuned = tuned })
}

func (m *Manager) tuned() []guc.Setting {
	if m.Tune == nil {
		return m.Tuned
	}
	return m.managed.snapshot().tuned
}

// mainParams are those of the generated postgresql.conf, for a server with these overrides on its command line.
func (m *Manager) mainParams(user map[string]string, overrides []guc.Setting) conf.MainParams {
	space, _ := m.Space() // without it, the volume counts as a large one
	return conf.MainParams{
		Disk: space.Size, HostNetwork: hostNetwork(), Tuned: m.tuned(), Feedback: m.StandbyFeedback,
		// The substitute has the last good settings, while Postgres fails with the user's.
		UserFile: cmp.Or(m.lastGood().substitute(), m.userConf()), ManagedFile: m.confFile("managed.conf"), User: user,
		Cert: m.certFile("server.crt"), Key: m.certFile("server.key"), CertInData: fsinfo.HasEntry(m.dataFile("server.crt")),
		CommandLine: slices.Concat(m.locationOverrides(user), m.Args.Settings, overrides), Environment: upstream.Settings(m.Env),
	}
}

// writeMain generates postgresql.conf, whose defaults depend on the user's settings.
func (m *Manager) writeMain() error {
	m.managed.writeMu.Lock()
	defer m.managed.writeMu.Unlock()
	_, err := regenerate(m.confFile("postgresql.conf"), m.renderMain, m.Save)
	return err
}

// renderMain returns the text of the generated postgresql.conf. It first moves any edit of the present one to the
// user's file. The caller holds managed.writeMu.
func (m *Manager) renderMain() []byte {
	if err := m.importSettingsLocked(); err != nil {
		m.Log.Warn("an edit of a generated file is lost", "err", err)
	}
	user, overrides := m.UserSettings(), m.managed.snapshot().raised
	for _, s := range overrides {
		user[s.Name] = s.Value
	}
	// The seal is a checksum on each line, by which an edit of the generated file is found.
	main := confsync.SealSettings(m.mainText(m.mainParams(user, overrides)), m.UserFile("postgresql.conf"))
	m.managed.update(func(s *managedState) { s.main = main })
	return []byte(main)
}

func (m *Manager) writeManaged(s Settings, durably bool) (changed bool, err error) {
	m.managed.writeMu.Lock()
	defer m.managed.writeMu.Unlock()
	return m.writeManagedLocked(s, durably)
}

// writeManagedLocked generates managed.conf. The caller holds managed.writeMu. A caller in a hurry can do without
// durably, which costs fsyncs, because every start writes the file again.
func (m *Manager) writeManagedLocked(s Settings, durably bool) (changed bool, err error) {
	st := m.managed.snapshot()
	syncSlots := st.syncSlots && s.Recovery
	text, err := m.managedText(conf.ManagedParams{
		Version: m.server.Major(), SyncNames: s.SyncNames, SyncK: s.SyncK, SyncCommit: s.syncCommit(), Recovery: s.Recovery,
		WALInitZero: s.WALInitZero, SlotName: cluster.SlotName(m.Incarnation),
		// Logical slots on a standby need hot_standby_feedback, or the primary removes catalog rows that they use.
		Awaited: s.Awaited, CopySlots: syncSlots, Feedback: syncSlots || (s.Recovery && hacleanup.HasLogicalSlots(m.DataDir)),
		User: m.UserSettings(), Limits: st.limits, Extra: st.extra, ReadOnly: st.readOnly, RecoveryEnd: st.recoveryEnd,
	})
	if err != nil {
		return false, err
	}
	write := durable.Replace
	if durably {
		write = m.Save
	}
	if changed, err = writeIfChanged(m.confFile("managed.conf"), []byte(text), write); err != nil {
		return false, err
	}
	m.managed.setApplied(s, changed)
	return changed, nil
}

// regenerateManaged writes the last applied settings again. They depend on the user's settings, which may have changed.
func (m *Manager) regenerateManaged() error {
	m.managed.writeMu.Lock()
	defer m.managed.writeMu.Unlock()
	if !m.running() {
		return nil
	}
	_, err := m.writeManagedLocked(m.managed.snapshot().applied, true)
	return err
}

// Apply writes the managed settings durably and reloads a running Postgres. Sessions may still use the old values when
// it returns: see AwaitSettings.
func (m *Manager) Apply(s Settings) error {
	if _, err := m.writeManaged(s, true); err != nil {
		return fmt.Errorf("apply settings: %w", err)
	}
	return m.server.SignalReload()
}

// Applied returns the managed settings that were written last.
func (m *Manager) Applied() Settings { return m.managed.snapshot().applied }

// SyncCommit is their synchronous_commit.
func (m *Manager) SyncCommit() string { return m.Applied().syncCommit() }

// SkipWALInitZero sets whether Postgres creates WAL segments without zero-filling them, which shortens a promotion
// (PROTOCOL 12.2.b). Turning it on takes effect at the next reload, turning it off at once.
func (m *Manager) SkipWALInitZero(on bool) error {
	m.managed.writeMu.Lock()
	defer m.managed.writeMu.Unlock()
	before := m.managed.snapshot()
	s := before.applied
	if on == (s.WALInitZero != nil) {
		return nil
	}
	s.WALInitZero = nil
	if on {
		s.WALInitZero = new(bool)
	}
	if _, err := m.writeManagedLocked(s, false); err != nil {
		return fmt.Errorf("set wal_init_zero: %w", err)
	}
	m.managed.restoreVerified(before)
	if on {
		return nil
	}
	return m.server.SignalReload()
}

// Reload regenerates our files, because the user's may have changed, and reloads Postgres.
func (m *Manager) Reload() error {
	m.lastGood().beforeReload()
	return m.regenerateAndReload()
}

func (m *Manager) regenerateAndReload() error {
	if m.running() {
		if err := errors.Join(m.writeMain(), m.regenerateManaged()); err != nil {
			return fmt.Errorf("reload postgres: %w", err)
		}
	}
	if _, err := m.regenerateHBA(); err != nil {
		return fmt.Errorf("reload postgres: %w", err)
	}
	return m.server.SignalReload()
}

// CheckSettings returns an error unless a new session shows the last applied settings (PROTOCOL 5.7.e). Success is
// cached.
func (m *Manager) CheckSettings(ctx context.Context) error {
	if m.managed.snapshot().verified {
		return nil
	}
	_, err := m.checkSettings(ctx)
	return err
}

// AwaitSettings waits until a new session shows the settings that were applied last. It returns pg_conf_load_time.
func (m *Manager) AwaitSettings(ctx context.Context) (loaded string, err error) {
	err = poll.Until(ctx, 5*time.Millisecond, func() (done bool, err error) {
		if loaded, err = m.checkSettings(ctx); err != nil {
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
func (m *Manager) checkSettings(ctx context.Context) (loaded string, err error) {
	if m.InPlace != nil { // none of these is managed
		return "", nil
	}
	want := m.managed.snapshot().applied
	names, err := want.standbyNames()
	if err != nil {
		return "", err
	}
	s, err := m.server.Connect(ctx, Login{EvenIfFull: true})
	if err != nil {
		return "", err
	}
	defer s.Close()
	// The owner of the database may have set another synchronous_commit for it, and our sessions set their own. So the
	// value in the file is read from a setting that nobody else changes.
	out, err := s.Query(ctx, `SELECT current_setting('synchronous_standby_names'), current_setting('`+conf.SyncCommitMirror+`', true),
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
		{"primary_conninfo", m.managed.connInfo()},
	} {
		if got := out[0][i]; got != w.value {
			// An error in the user's files may have blocked the reload. The last good settings then take their place.
			if m.lastGood().unblockReload(ctx) {
				return m.checkSettings(ctx)
			}
			return "", fmt.Errorf("check settings: %s is %q, not %q: %w", w.name, got, w.value, errNotInEffect)
		}
	}
	m.managed.markVerified(want)
	return out[0][6], nil
}

// errNotInEffect means that a new session does not show a setting yet.
var errNotInEffect = errors.New("not in effect")

// RefuseWrites turns default_transaction_read_only on or off for the transactions that begin from now on
// (PROTOCOL 12.11).
func (m *Manager) RefuseWrites(ctx context.Context, refuse bool) error {
	if !m.managed.setReadOnly(refuse) {
		return nil
	}
	var err error
	if value := m.UserSettings()[guc.ReadOnly]; refuse && value != "" && !guc.On(value) { // by ALTER SYSTEM, which would win
		err = m.server.Exec(ctx, "writes", "ALTER SYSTEM RESET "+guc.ReadOnly)
	}
	if err == nil {
		err = m.regenerateManaged()
	}
	if err != nil {
		m.managed.setReadOnly(!refuse)
		return fmt.Errorf("refuse writes: %w", err)
	}
	return m.server.SignalReload()
}

// LogicalSettings is what logical slots need of the managed settings.
type LogicalSettings struct {
	Primary        bool
	Names, Awaited []string // on a primary: Settings.Awaited, for these Settings.SyncNames
	Copies         bool     // this standby synchronizes the slots
	InTemplate     bool     // its worker must connect to template1
}

// ApplyLogicalSettings updates the managed settings for logical slots.
func (m *Manager) ApplyLogicalSettings(c LogicalSettings) error {
	m.managed.writeMu.Lock()
	defer m.managed.writeMu.Unlock()
	before, switched := m.managed.setSlotSync(c.Copies, c.InTemplate)
	s := before.applied
	if c.Primary && slices.Equal(s.SyncNames, c.Names) { // if the list has changed meanwhile, the Awaited that came with it stays
		s.Awaited = c.Awaited
	}
	if !switched && slices.Equal(s.Awaited, before.applied.Awaited) {
		return nil
	}
	changed, err := m.writeManagedLocked(s, true)
	m.managed.restoreVerified(before)
	if err != nil {
		m.managed.restoreSlotSync(before)
	}
	if err != nil || !changed {
		return err
	}
	return m.server.SignalReload()
}

// syncInTemplate sends the slot sync worker to template1. Postgres takes its database from primary_conninfo alone, not
// from the service file.
var syncInTemplate = guc.Setting{Name: "primary_conninfo", Value: conf.TemplateConnInfo}

// withSyncDatabase returns the extra managed settings with or without syncInTemplate.
func withSyncDatabase(extra []guc.Setting, template bool) []guc.Setting {
	extra = slices.DeleteFunc(slices.Clone(extra), func(s guc.Setting) bool { return s == syncInTemplate })
	if template {
		extra = append(extra, syncInTemplate)
	}
	return extra
}

// ServerArgs returns the user's server arguments, followed by the limits that the data requires (PROTOCOL 12.3).
func (m *Manager) ServerArgs() []string {
	args := slices.Clone(m.Args.Keep)
	for _, r := range m.managed.snapshot().raised {
		args = append(args, "-c", r.Name+"="+r.Value)
	}
	return args
}

// SyncsSlots reports whether slot synchronization is on.
func (m *Manager) SyncsSlots() bool { return m.managed.snapshot().syncSlots }

// StopSlotSync leaves slot synchronization out of the next managed.conf, and reports whether it was on.
func (m *Manager) StopSlotSync() bool {
	before, _ := m.managed.setSlotSync(false, false)
	return before.syncSlots
}

// SetRecoveryEndCommand sets recovery_end_command, for a running server and for all later starts.
func (m *Manager) SetRecoveryEndCommand(command string) error {
	m.managed.writeMu.Lock()
	defer m.managed.writeMu.Unlock()
	st := m.managed.update(func(s *managedState) { s.recoveryEnd = command })
	if !m.running() {
		return nil
	}
	changed, err := m.writeManagedLocked(st.applied, false)
	if err != nil || !changed {
		return err
	}
	return m.server.SignalReload()
}

// SetExtra replaces StartSpec.Extra while Postgres runs.
func (m *Manager) SetExtra(settings []guc.Setting) error {
	if before := m.managed.update(func(s *managedState) { s.extra = settings }); slices.Equal(before.extra, settings) {
		return nil
	}
	return m.Reload()
}
