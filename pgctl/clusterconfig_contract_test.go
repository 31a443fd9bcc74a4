// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// configLab is one primary, and a replicated state that commits its proposals.
type configLab struct {
	*testCluster
	n      *node
	state  *cluster.State
	status cluster.ConfigStatus
}

func newConfigLab(t *testing.T) *configLab {
	w := newTestCluster(t)
	l := &configLab{testCluster: w, n: w.initPrimary("a", 1), state: &cluster.State{Level: cluster.Level}}
	l.pass()
	l.restart()
	l.until("the first version", func() bool { return l.status.Version == 1 })
	return l
}

func (l *configLab) pass() {
	c := confsync.ClusterFor(l.state, 1)
	c.Primary = true
	l.n.SetClusterConfig(c)
}

func (l *configLab) commit(edits cluster.ConfigEdits) {
	l.state, _ = cluster.Apply(l.state, 1, cluster.Command{ChangeConfig: &cluster.ChangeConfig{From: l.state.Config().Version, Edits: edits}})
	l.pass()
}

func (l *configLab) restart() {
	l.t.Helper()
	_, err := l.n.Stop(l.ctx, StopSpec{})
	l.must(err)
	l.must(l.n.Start(l.ctx, StartSpec{}))
}

func (l *configLab) until(what string, done func() bool) {
	l.t.Helper()
	l.waitFor(what, func() bool {
		status, proposal := l.n.SyncConfig(l.ctx)
		if proposal != nil {
			l.commit(proposal.Edits)
		} else if status != nil {
			l.status = *status
		}
		return proposal == nil && done()
	})
}

func (l *configLab) append(path, text string) {
	old, err := os.ReadFile(path)
	l.must(err)
	l.must(os.WriteFile(path, append(old, text...), 0o600))
}

func (l *configLab) value(k cluster.ConfigKey) string { return l.state.Config().Values[k] }

func TestContractConfigCheck(t *testing.T) {
	l, noLibrary := newConfigLab(t), `could not access file "nope"`
	if !pgmajors.SharedMemorySize.In(l.n.major()) {
		noLibrary = "lacks the library nope"
	}
	for edit, want := range map[string]string{
		"work_mem=37MB": "", "shared_preload_libraries=pg_stat_statements": "", "app.anything=it's": "",
		"work_mem=banana":                     `invalid value for parameter "work_mem"`,
		"work_ram=1MB":                        `unrecognized configuration parameter "work_ram"`,
		"shared_preload_libraries=nope":       noLibrary,
		"session_preload_libraries=nope":      "no client could log in",
		"superuser_reserved_connections=100":  "max_connections",
		"ssl_cert_file=missing.crt":           "missing.crt",
		"session_preload_libraries=/dev/null": "no client could log in",
		"ssl=off":                             "replication uses TLS",
		"wal_sender_timeout=5":                "a cluster cannot work with",
		"max_connections=4":                   "a cluster cannot work with",
	} {
		name, value, _ := strings.Cut(edit, "=")
		err := l.n.CheckConfig(l.ctx, cluster.ConfigEdits{cluster.FileAuto.Key(name): &value})
		if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "/check")) {
			t.Errorf("%s: %v, want %q", edit, err, want)
		}
	}
	for text, want := range map[string]string{
		"host all all all md5\n": "", "host all all all mdd5\n": `invalid authentication method "mdd5"`, "local all all trust\n": "no client could connect",
		"hostssl all all all md5 clientcert=yes\n": "in line 1",
	} {
		if err := l.n.CheckConfig(l.ctx, cluster.ConfigEdits{cluster.FileHBA.Key(""): &text}); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
		if now, _ := os.ReadFile(l.n.confFile("pg_hba.conf")); string(now) != string(l.n.config.HBAText(false)) {
			t.Errorf("the check has left its file:\n%s", now)
		}
	}
}

func TestContractConfigEdits(t *testing.T) {
	l := newConfigLab(t)
	user := l.n.dataFile("postgresql.conf")
	l.append(user, "work_mem = 8MB\r\njit = banana\nwal_buffers = 2MB\n")
	l.n.SyncConfig(l.ctx)
	if _, proposal := l.n.SyncConfig(l.ctx); proposal != nil {
		t.Errorf("an edit counts before the reload: %+v", proposal)
	}
	l.append(user, "what is this\n") // Postgres rejects all of it now, and so would the next reload of ours
	l.until("the good lines count", func() bool { return l.value(cluster.FileConf.Key("work_mem")) == "8MB" })
	if text, _ := os.ReadFile(user); strings.Count(string(text), confsync.TakenBackMark) != 2 || l.status.Refused == "" || l.status.Invalid != "" ||
		!slices.Equal(l.status.Pending, []string{"wal_buffers"}) || l.sql(l.n, "SHOW work_mem")[0][0] != "8MB" {
		t.Errorf("status %+v, and the file ends:\n%s", l.status, text[len(text)-200:])
	}

	l.alterSystem(l.n, "shared_preload_libraries = 'nope'")
	l.must(l.n.Reload())
	l.must(poll.Until(l.ctx, 10*time.Millisecond, func() (bool, error) {
		out, err := l.n.queryPooled(l.ctx, forMonitoring, "SELECT FROM pg_settings WHERE pending_restart AND name = 'shared_preload_libraries'")
		return len(lastResult(out)) > 0, err
	}))
	l.until("it is taken back", func() bool { return strings.Contains(l.status.Refused, "nope") })
	if !slices.Equal(l.status.Pending, []string{"wal_buffers"}) {
		t.Errorf("after an edit was taken back, a restart is pending for %v", l.status.Pending)
	}

	// Edits of the generated files, while Postgres is down.
	_, err := l.n.Stop(l.ctx, StopSpec{})
	l.must(err)
	l.append(l.n.confFile("postgresql.conf"), "temp_buffers = 9MB\n")
	l.append(l.n.confFile("pg_ident.conf"), "staff root postgres\n")
	l.must(l.n.Start(l.ctx, StartSpec{}))
	l.until("they are moved", func() bool {
		return l.value(cluster.FileConf.Key("temp_buffers")) == "9MB" && strings.Count(l.value(cluster.FileIdent.Key("")), "staff root") == 1 && len(l.status.Pending) == 0
	})
}

// TestContractOverrideIsReported: ALTER SYSTEM succeeds for a managed setting, so only the status can tell what became of it.
func TestContractOverrideIsReported(t *testing.T) {
	l := newConfigLab(t)
	l.alterSystem(l.n, "synchronous_commit = remote_apply")
	l.alterSystem(l.n, "primary_conninfo = 'password=hidden'")
	if undone, err := l.n.UndoOverrides(l.ctx); err != nil || len(undone) != 2 {
		t.Fatalf("undone %v, %v", undone, err)
	}
	l.until("it is reported", func() bool { return l.status.Refused != "" })
	l.must(l.n.ReloadConfig(l.ctx))
	l.until("another round", func() bool { return true })
	if why := l.status.Refused; !strings.Contains(why, "synchronous_commit is managed") || !strings.Contains(why, "primary_conninfo") || strings.Contains(why, "hidden") {
		t.Errorf("the status says %q", why)
	}
}

func TestContractConfigThatDoesNotStart(t *testing.T) {
	l := newConfigLab(t)
	// No machine has the memory for so many locks, which shows only when Postgres allocates it.
	l.commit(cluster.ConfigEdits{cluster.FileAuto.Key("max_pred_locks_per_transaction"): new("2000000000"), cluster.FileAuto.Key("work_mem"): new("37MB")})
	l.until("it is pending", func() bool { return len(l.status.Pending) == 1 })
	l.restart()
	l.until("it is held back", func() bool { return slices.Equal(l.status.Held, []string{"max_pred_locks_per_transaction"}) })
	if l.sql(l.n, "SHOW work_mem")[0][0] != "37MB" || !strings.Contains(l.status.HeldWhy, "memory") || l.state.Config().Version != 2 {
		t.Errorf("status %+v in version %d", l.status, l.state.Config().Version)
	}
}

// TestContractConfigAfterCrash: a version that was half written is completed, and not taken for a user's edit.
func TestContractConfigAfterCrash(t *testing.T) {
	l := newConfigLab(t)
	edits := cluster.ConfigEdits{cluster.FileAuto.Key("work_mem"): new("37MB")}
	l.commit(edits)
	var r confsync.Record
	record, err := os.ReadFile(l.n.dataFile(datadir.ConfigRecordFile))
	l.must(errors.Join(err, json.Unmarshal(record, &r)))
	r.Version, r.Base, r.Seen, r.Writing = 2, r.Base.With(edits), r.Seen.With(edits), edits
	record, err = json.Marshal(r)
	l.must(errors.Join(err, os.WriteFile(l.n.dataFile(datadir.ConfigRecordFile), record, 0o600)))
	l.restart()
	l.until("version 2", func() bool { return l.status.Version >= 2 })
	if got := l.sql(l.n, "SHOW work_mem")[0][0]; got != "37MB" || l.state.Config().Version != 2 {
		t.Errorf("work_mem is %s in version %d", got, l.state.Config().Version)
	}

	// A restore from this node has the configuration of its target, without the node's own values.
	l.append(l.n.dataFile("postgresql.auto.conf"), "jit = 'off'\n")
	target, err := json.Marshal(cluster.ConfigVersion{Version: 3, Values: r.Base.With(cluster.ConfigEdits{cluster.FileAuto.Key("work_mem"): new("8MB")})})
	l.must(err)
	l.must(os.WriteFile(l.n.dataFile(datadir.RestoredConfigFile), target, 0o600))
	l.must(l.n.config.ApplyRestored())
	if s := l.n.config.UserSettings(); s["work_mem"] != "8MB" || s["jit"] != "" || fsinfo.HasEntry(l.n.dataFile(datadir.RestoredConfigFile)) {
		t.Errorf("restored: work_mem = %s, jit = %s", s["work_mem"], s["jit"])
	}
}
