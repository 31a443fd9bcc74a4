// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/textfile"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/server/pgconfig"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// tooManyLocks passes every check, and no machine has the memory to start with it.
const tooManyLocks = "max_pred_locks_per_transaction"

var mistakes = map[string][]string{
	"postgresql.conf": {
		"what is this", "work_ram = 1MB", "jit = banana", "standby_mode = on", "listen_addresses = 0.0.0.0", "unix_socket_group = 'nope'", "ssl = off",
		"shared_preload_libraries = 'nope'", "session_preload_libraries = 'nope'", "local_preload_libraries = 'nope'", "ssl_cert_file = 'nope'",
		"include 'nope'", tooManyLocks + " = 2000000000", "logging_collector = on\nlog_directory = '/proc/nope'",
	},
	"pg_hba.conf": {
		"hostssl all x all md5 clientcert=1", "host all x all mdd5", "host all", "host all x 10.0.0.0/99 md5", "host all @nope all md5", "include nope",
		"host all x all ldap",
	},
	"pg_ident.conf": {"staff alice", "staff /( alice", "staff @nope alice", "include nope"},
}

// loginAs is a client's login over TCP.
func (l *configLab) loginAs(role string) error {
	c, err := pgconn.Connect(l.ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=%s password=p dbname=postgres sslmode=disable", l.n.port, role))
	if err != nil {
		return err
	}
	return errors.Join(c.Exec(l.ctx, "SELECT 1").Close(), c.Close(l.ctx))
}

// reload is pgquorum reload, and returns what the node then reports.
func (l *configLab) reload() string {
	l.t.Helper()
	l.must(l.n.ReloadConfig(l.ctx))
	l.until("the edits are replicated", func() bool { return true })
	why, err := l.n.CheckHBA(l.ctx)
	l.must(err)
	return why + l.status.Invalid + l.status.Refused + l.status.HeldWhy
}

// reboot is a restart of the container: nothing stays in memory.
func (l *configLab) reboot(spec StartSpec) {
	l.t.Helper()
	_, err := l.n.Stop(l.ctx, StopSpec{})
	l.must(errors.Join(err, l.n.Close()))
	p, err := New(l.n.opt)
	l.must(err)
	l.t.Cleanup(func() { _ = p.Close() })
	p.SetCredentials(l.n.creds())
	l.n.Postgres = p
	l.pass()
	l.must(p.Start(l.ctx, spec))
}

func (l *configLab) admit() {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.ctx, 30*time.Second)
	defer cancel()
	l.must(l.n.AwaitSettings(ctx))
	l.must(l.n.OpenGate(ctx))
}

func (l *configLab) promote() {
	l.t.Helper()
	at, err := l.n.Fence(l.ctx)
	l.must(errors.Join(err, l.n.CloseGateFor(l.ctx, Settings{})))
	_, err = l.n.Promote(l.ctx, at.Position.Timeline+1, at.Position)
	l.must(err)
	l.admit()
}

func (l *configLab) read(path string) string {
	text, err := os.ReadFile(path)
	l.must(err)
	return string(text)
}

func (l *configLab) write(path, text string) { l.must(os.WriteFile(path, []byte(text), 0o600)) }

// mount makes a file one that pgquorum may not change.
func (l *configLab) mount(name string) {
	outside := filepath.Join(l.dir, name)
	l.must(errors.Join(os.Rename(l.n.dataFile(name), outside), os.Symlink(outside, l.n.dataFile(name))))
}

// TestContractRandomEdits: whatever is written into the three files, a client gets in after the next restart or
// promotion, and the rule and the setting that worked last still hold (PROTOCOL 21.6).
func TestContractRandomEdits(t *testing.T) {
	seed, err := strconv.ParseUint(os.Getenv("PGQ_CONTRACT_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	for i, where := range []string{"in the data directory", "mounted"} {
		t.Run(where, func(t *testing.T) {
			t.Logf("seed %d", seed)
			l, random, clean := newConfigLab(t), rand.New(rand.NewPCG(seed, uint64(i))), map[string]string{}
			for name := range mistakes {
				if clean[name] = l.read(l.n.dataFile(name)); where == "mounted" {
					l.mount(name)
				}
			}
			for round := range pgtest.Rounds(15) {
				ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
				l.ctx = ctx
				l.randomEdits(random, clean, round)
				cancel()
			}
		})
	}
}

func (l *configLab) randomEdits(random *rand.Rand, clean map[string]string, round int) {
	role, names := fmt.Sprint("guest", round), []string{"postgresql.conf", "pg_hba.conf", "pg_ident.conf"}
	for i, line := range []string{"app.role = %s\n", "host all %s all reject\n", "staff %s postgres\n"} {
		l.write(l.n.dataFile(names[i]), fmt.Sprintf(line, role)+clean[names[i]])
	}
	l.waitFor("the valid edits count", func() bool {
		l.reload()
		return l.status.Invalid == "" && strings.Contains(l.read(l.n.dataFile("pgquorum.hba")), role+" ") && strings.Contains(l.read(l.n.dataFile("pgquorum.settings")), role+`"`)
	})
	then := []string{"promotion", "start as the primary", "start as a standby"}[random.IntN(3)]
	standby := StartSpec{Recovery: true, Settings: StandbySettings()}
	if then == "promotion" {
		l.reboot(standby)
	}
	wrong := false
	for range 1 + random.IntN(4) {
		i := random.IntN(len(names))
		line := []string{fmt.Sprintf("wal_buffers = %dMB", 1+random.IntN(4)), "host all x 10.0.0.0/8 md5", "staff x y"}[i]
		if random.IntN(4) > 0 {
			line, wrong = mistakes[names[i]][random.IntN(len(mistakes[names[i]]))], true
		}
		l.t.Logf("round %d, %s: %q", round, names[i], line)
		l.append(l.n.dataFile(names[i]), line+[]string{"\n", "\r\n"}[random.IntN(2)])
	}
	said := ""
	if random.IntN(2) == 0 {
		said = l.reload()
		l.t.Logf("round %d, reload: %s", round, said)
	}
	switch l.t.Logf("round %d, %s", round, then); then {
	case "promotion":
		l.promote()
		l.until("a round follows the promotion's reload", func() bool { return true })
	case "start as the primary":
		l.reboot(StartSpec{GateClosed: true})
		l.admit()
	default:
		l.reboot(standby)
	}
	l.must(l.loginAs("postgres"))
	if err := l.loginAs(role); sqlState(err) != "28000" || l.sql(l.n, "SHOW app.role")[0][0] != role {
		l.t.Fatalf("the last good version is lost: %s gets %v", role, err)
	}
	if wrong && then != "promotion" && said+l.reload() == "" { // some mistakes show only at a start
		l.t.Fatal("no mistake is reported")
	}
	if then == "start as a standby" {
		l.promote()
	}
}

// TestContractReloadProvesNoStart: a value that Postgres has only reloaded is taken back if it stops a start (PROTOCOL 21.6).
func TestContractReloadProvesNoStart(t *testing.T) {
	for _, where := range []string{"in the data directory", "mounted"} {
		t.Run(where, func(t *testing.T) {
			l := newConfigLab(t)
			file, logs := l.n.dataFile("postgresql.conf"), filepath.Join(l.dir, "mount", "logs")
			if where == "mounted" {
				l.mount("postgresql.conf")
			}
			l.append(file, "logging_collector = on\n")
			l.restart()
			l.reload()
			if l.n.CheckConfig(l.ctx, cluster.ConfigEdits{cluster.FileAuto.Key("log_directory"): &logs}) == nil {
				t.Error("a directory that Postgres cannot create is accepted")
			}
			l.must(os.MkdirAll(logs, 0o700))
			l.append(file, "work_mem = 9MB\nlog_directory = '"+logs+"'\n")
			l.waitFor("the reload counts", func() bool {
				return l.reload() == "" && strings.Contains(l.read(l.n.dataFile("pgquorum.settings")), logs)
			})
			l.must(os.Rename(filepath.Dir(logs), filepath.Join(l.dir, "unmounted")))
			l.reboot(StartSpec{})
			if said := l.reload(); !strings.Contains(said, logs) || l.sql(l.n, "SHOW log_directory")[0][0] != "log" {
				t.Errorf("it reports %q", said)
			}
			if got := l.sql(l.n, "SHOW work_mem")[0][0]; got != "9MB" && where != "mounted" {
				t.Errorf("work_mem is taken back too, to %s", got)
			}
		})
	}
}

// TestContractIdentErrorOutlastsReload: what a start has found stays reported until the file is corrected.
func TestContractIdentErrorOutlastsReload(t *testing.T) {
	l := newConfigLab(t)
	l.mount("pg_ident.conf")
	path := l.n.dataFile("pg_ident.conf")
	l.write(path, "staff alice\n")
	l.reboot(StartSpec{GateClosed: true})
	l.admit()
	if said := l.reload(); !strings.Contains(said, "pg_ident.conf has an error") {
		t.Errorf("with the error: %q", said)
	}
	l.write(path, "staff alice postgres\n")
	if said := l.reload(); said != "" {
		t.Errorf("corrected: %q", said)
	}
}

// TestContractUnreplicatedMistake: a reload takes it back, and the other edits count.
func TestContractUnreplicatedMistake(t *testing.T) {
	l := newConfigLab(t)
	for i, line := range []string{"standby_mode = on", "listen_addresses = 0.0.0.0"} {
		want := fmt.Sprintf("%dMB", 8+i)
		l.append(l.n.dataFile("postgresql.conf"), line+"\nwork_mem = "+want+"\n")
		if said := l.reload(); said == "" || l.status.Invalid != "" || l.sql(l.n, "SHOW work_mem")[0][0] != want ||
			!strings.Contains(l.read(l.n.dataFile("postgresql.conf")), confsync.TakenBackMark+line) {
			t.Errorf("%s: %+v", line, l.status)
		}
	}
}

// TestContractPendingSettingOfNewNode: a value that has never been in effect stops no clone and no restore.
func TestContractPendingSettingOfNewNode(t *testing.T) {
	for _, release := range []string{"this release", "0.2.0"} {
		t.Run(release, func(t *testing.T) {
			l := newConfigLab(t)
			l.commit(cluster.ConfigEdits{cluster.FileAuto.Key(tooManyLocks): new("2000000000"), cluster.FileAuto.Key("wal_buffers"): new("2MB")})
			l.until("they are pending", func() bool { return len(l.status.Pending) == 2 })
			if release == "0.2.0" {
				l.must(os.RemoveAll(l.n.dataFile("pgquorum.settings")))
			}
			clone, restored := l.node("b", 2), l.node("c", 3)
			l.ensureSlots(l.n, activeMember(clone.inc))
			l.must(clone.Clone(l.ctx, l.n.source(), 0, nil))
			clone.SetClusterConfig(confsync.ClusterFor(l.state, clone.inc))
			l.must(clone.Start(l.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
			if s, _ := clone.SyncConfig(l.ctx); !slices.Equal(s.Held, []string{tooManyLocks}) {
				t.Errorf("the clone reports %+v", s)
			}

			_, err := l.n.Stop(l.ctx, StopSpec{})
			l.must(err)
			l.must(restored.Restore(l.ctx, func(ctx context.Context, dir string, _ func(uint32, string) (string, error)) ([]string, func() error, error) {
				_, err := restored.runTool(ctx, toolSpec{name: "cp", searchPath: true, env: os.Environ(), args: []string{"-aT", l.n.opt.DataDir, dir}})
				version, _ := json.Marshal(l.state.Config())
				l.write(filepath.Join(dir, datadir.RestoredConfigFile), string(version))
				return nil, func() error { return nil }, err
			}))
			l.n, l.state = restored, &cluster.State{Level: cluster.Level}
			l.pass()
			l.must(restored.Start(l.ctx, StartSpec{}))
			if said := l.reload(); !strings.HasPrefix(said, tooManyLocks+":") || l.sql(restored, "SHOW wal_buffers")[0][0] != "2MB" {
				t.Errorf("the restored node reports %q", said)
			}
		})
	}
}

// TestContractInnocentSettings: if a start fails for another reason, the files stay as they were.
func TestContractInnocentSettings(t *testing.T) {
	l := newConfigLab(t)
	file := l.n.dataFile("postgresql.conf")
	l.append(file, "wal_buffers = 2MB # mine\n")
	before := l.read(file)
	_, err := l.n.Stop(l.ctx, StopSpec{})
	l.must(errors.Join(err, os.Chmod(l.n.opt.DataDir, 0o777)))
	if err := l.n.Start(l.ctx, StartSpec{}); err == nil || l.read(file) != before {
		t.Fatalf("Start returned %v, and the file ends:\n%s", err, l.read(file)[len(before)-30:])
	}
	l.must(errors.Join(os.Chmod(l.n.opt.DataDir, 0o700), l.n.Start(l.ctx, StartSpec{})))
	if said := l.reload(); said != "" || l.sql(l.n, "SHOW wal_buffers")[0][0] != "2MB" {
		t.Errorf("it reports %q", said)
	}
}

// TestContractBadCopyOfRules: 0.2.0 could store invalid rules as the last valid ones. There must still be a primary.
func TestContractBadCopyOfRules(t *testing.T) {
	l := newConfigLab(t)
	for _, name := range []string{"pg_hba.conf", "pgquorum.hba"} {
		l.write(l.n.dataFile(name), "hostssl all all all md5 clientcert=yes\n")
	}
	l.reboot(StartSpec{Recovery: true, Settings: StandbySettings()})
	l.promote()
	if why, err := l.n.CheckHBA(l.ctx); err != nil || !strings.HasPrefix(why, pgconfig.NoClientRule) {
		t.Errorf("got %q, %v", why, err)
	}
}

// TestContractFlatRules: Postgres finds the same rules in the cluster's value as in the files that it was made from.
func TestContractFlatRules(t *testing.T) {
	l := newConfigLab(t)
	l.must(os.Mkdir(l.n.dataFile("d"), 0o700))
	main := "host all ann,@d/staff,@d/none all reject\n"
	if l.n.major() >= 16 {
		main += "include_if_exists nope\ninclude_dir \"d\"\n"
	}
	for name, text := range map[string]string{
		"pg_hba.conf": main + "host all all all md5\n", "d/staff": "bob, \"c d\" # who\r\n@more\n", "d/more": "+eve", "d/none": "",
		"d/2.conf": textfile.Mark + "host @more all all reject\n", "d/10.conf": "local all all peer\n", "d/.x.conf": "nonsense",
	} {
		l.write(l.n.dataFile(name), text)
	}
	rules := func() string {
		return l.reload() + fmt.Sprint(l.sql(l.n, "SELECT type, database, user_name, auth_method FROM pg_hba_file_rules WHERE auth_method <> 'password'"))
	}
	want := rules()
	l.until("it is replicated", func() bool { return strings.Contains(l.value(cluster.FileHBA.Key("")), "ann,") })
	l.write(l.n.dataFile("pg_hba.conf"), l.value(cluster.FileHBA.Key("")))
	l.must(os.RemoveAll(l.n.dataFile("d")))
	if got := rules(); got != want || !strings.Contains(got, "+eve") {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// TestContractSetLikeAlterSystem: config set refuses what ALTER SYSTEM does.
func TestContractSetLikeAlterSystem(t *testing.T) {
	l := newConfigLab(t)
	l.append(l.n.dataFile("postgresql.conf"), "shared_preload_libraries = pg_stat_statements\n")
	l.restart()
	l.reload()
	tries := []row{
		{"role", "postgres"}, {"session_authorization", "postgres"}, {"seed", "0"}, {"is_superuser", "on"}, {"max_wal_senders", "banana"}, {"shared_buffers", "banana"},
		{"default_tablespace", "nope"}, {"default_table_access_method", "nope"}, {"default_text_search_config", "nope"},
	}
	if l.n.major() >= 15 { // before, a library does not reserve its prefix
		tries = append(tries, row{"pg_stat_statements.track", "banana"}, row{"pg_stat_statements.max", "1"}, row{"pg_stat_statements.nope", "1"})
	}
	wrong := len(tries)
	s, err := l.n.connect(l.ctx, "test", nil)
	l.must(err)
	defer s.close()
	for i, try := range append(tries, l.sql(l.n, "SELECT name, setting FROM pg_settings")...) {
		_, refusal := s.query(l.ctx, `ALTER SYSTEM SET "`+try[0]+`" = `+conf.QuoteLiteral(try[1]))
		if refusal == nil {
			if l.write(l.n.dataFile("postgresql.auto.conf"), ""); i < wrong {
				t.Errorf("ALTER SYSTEM takes %q", try)
			}
			continue
		}
		edits, _, err := confsync.Edits(l.state, cluster.OpConfigSet, cluster.ConfigRequest{Set: map[string]string{try[0]: try[1]}})
		if err == nil && l.n.CheckConfig(l.ctx, edits) == nil {
			t.Errorf("config set takes %q, and ALTER SYSTEM says: %v", try, refusal)
		}
	}
}

// TestContractCommandKeepsEdit: a command does not replace rules that the cluster has not got yet.
func TestContractCommandKeepsEdit(t *testing.T) {
	l, key := newConfigLab(t), cluster.FileHBA.Key("")
	const valid, typo = "host all all all md5\n", "host all x all mdd5\n"
	main := l.n.dataFile("pg_hba.conf")
	edited := main
	command := func() error {
		return l.n.CheckConfig(l.ctx, cluster.ConfigEdits{key: new("host all zed all reject\n" + valid)})
	}
	if l.n.major() >= 16 {
		edited = l.n.dataFile("hba.d/c.conf")
		l.must(os.Mkdir(filepath.Dir(edited), 0o700))
		l.append(main, "include_dir hba.d\n")
		l.reload()
	}
	l.must(command())
	l.write(edited, valid+typo)
	l.reload()
	if err := command(); err == nil || !strings.Contains(err.Error(), `"mdd5", in line 2`) {
		t.Errorf("with an invalid edit: %v", err)
	}
	l.write(edited, "host all x all reject\n"+valid)
	if err := command(); err == nil || !strings.Contains(err.Error(), "pgquorum reload") {
		t.Errorf("before the reload: %v", err)
	}
	l.reload()
	l.must(command())

	l.commit(cluster.ConfigEdits{key: new(valid + typo)})
	l.reload()
	l.must(command()) // the node holds the invalid version
	l.write(main, valid+typo)
	l.must(command()) // it has it
}

// TestContractCommandWithoutSlots: a value that only a login can check is refused, and the remedies are not.
func TestContractCommandWithoutSlots(t *testing.T) {
	l := newConfigLab(t)
	l.waitFor("every slot is taken", func() bool {
		s, err := l.n.connect(l.ctx, "test", nil)
		if err == nil {
			t.Cleanup(s.close)
		}
		return sqlState(err) == codeTooManyConnections
	})
	check := func(name string, value *string) error {
		return l.n.CheckConfig(l.ctx, cluster.ConfigEdits{cluster.FileAuto.Key(name): value})
	}
	if check("session_preload_libraries", new("nope")) == nil {
		t.Error("a missing library is accepted")
	}
	l.must(check("session_preload_libraries", nil))
	l.must(check("session_preload_libraries", new("")))
	l.must(check("max_connections", new("200")))
	l.must(check("idle_in_transaction_session_timeout", new("1min")))
}

// TestContractReservedSlots: of the 20 slots, one must be left to ordinary roles.
func TestContractReservedSlots(t *testing.T) {
	l, most := newConfigLab(t), map[string]int{"superuser_reserved_connections": 16}
	if l.n.major() >= 16 {
		most["reserved_connections"] = 11
	}
	for name, n := range most {
		key := cluster.FileAuto.Key(name)
		l.must(l.n.CheckConfig(l.ctx, cluster.ConfigEdits{key: new(strconv.Itoa(n))}))
		if err := l.n.CheckConfig(l.ctx, cluster.ConfigEdits{key: new(strconv.Itoa(n + 1))}); err == nil || !strings.Contains(err.Error(), "ordinary roles") {
			t.Errorf("%s = %d: %v", name, n+1, err)
		}
	}
}

// TestContractCauseAfterRestart: the line is named, after the severity that keeps it from the public status.
func TestContractCauseAfterRestart(t *testing.T) {
	l, tries := newConfigLab(t), []row{{"pg_hba.conf", "host all x all mdd5\n"}, {"pg_hba.conf", "host all @nope all md5\n"}}
	if l.n.major() >= 15 { // before, it has no view
		tries = append(tries, row{"pg_ident.conf", "staff alice\n"})
	}
	l.reload()
	for _, try := range tries {
		path := l.n.dataFile(try[0])
		clean := l.read(path)
		l.write(path, "\n"+try[1]+clean)
		l.reboot(StartSpec{GateClosed: true})
		l.admit()
		l.waitFor("the status names the line of "+try[1], func() bool {
			why, _ := l.n.CheckHBA(l.ctx)
			_, cause, _ := strings.Cut(why, "ERROR: ")
			return strings.HasSuffix(cause, "in line 2")
		})
		l.must(l.loginAs("postgres"))
		l.write(path, clean)
	}
}
