// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
)

// asProgram makes this test binary behave as the program.
const asProgram = "ENTRYPOINT_TEST_PROGRAM=1"

func TestMain(m *testing.M) {
	if slices.Contains(os.Environ(), asProgram) {
		mountVarLib()
		os.Exit(run(context.Background(), os.Args[1:], os.Environ(), os.Stdin, os.Stdout, os.Stderr))
	}
	os.Exit(m.Run())
}

// TestSignalsFirst: process 1 takes its signals before any library is made ready. Before, Go's runtime ends it with code 2.
func TestSignalsFirst(t *testing.T) {
	cmd := exec.Command(os.Args[0], "version")
	cmd.Env = append(os.Environ(), asProgram, "GODEBUG=inittrace=1")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	before, after, found := strings.Cut(string(out), "init github.com/pgquorum/pgquorum/internal/entrypoint/signals ")
	if !found || !strings.Contains(after, "init github.com/") {
		t.Fatalf("no trace of the initialisation:\n%s", out)
	}
	for line := range strings.Lines(before) {
		for _, slow := range []string{"github.com/prometheus/", "google.golang.org/protobuf/reflect/", "go.etcd.io/", "github.com/pgquorum/"} {
			if strings.HasPrefix(line, "init "+slow) {
				t.Errorf("before the signals: %s", line)
			}
		}
	}
}

// TestStartsServer: with PGQUORUM_PEERS such a command would be a second primary.
func TestStartsServer(t *testing.T) {
	for line, want := range map[string]bool{
		"/usr/lib/postgresql/18/bin/postgres|-c|a=b": true, "docker-entrypoint.sh|postgres": true, "sh|-c|cp a b && exec docker-entrypoint.sh postgres": true,
		"bash|-c|exec gosu postgres postgres": true, "sh|-c|exec postgres -c a=b": true, "sh|-c|postgres -c a=b": true,
		"su|postgres|-c|sh -c 'exec postgres;'": true, "sh|-c|su-exec postgres postgres": true, "sh|-c|x && postgres -c a=b": true, "/usr/local/bin/docker-entrypoint.sh": true,
		"gosu|postgres|postgres": true, "sh|-c|su-exec postgres psql": false, "sh|-c|exec /opt/postgres/bin/psql": false,
		"postgres|--version": false, "bash": false, "psql|-U|postgres": false, "sh|-c|exec psql postgres": false, "sh|-c|exec gosu postgres psql": false,
	} {
		if got := startsServer(strings.Split(line, "|")); got != want {
			t.Errorf("%s: %t", line, got)
		}
	}
}

func TestDispatch(t *testing.T) {
	const peers = "PGQUORUM_PEERS=a,b,c"
	for _, c := range []struct {
		args, env string
		want      runMode
	}{
		{"", "", modeSingle},
		{"", peers, modeCluster},
		{"", "PGQUORUM_PEERS=", modeSingle},
		{"", "PGQUORUM_PEERS_FILE=/x", modeCluster},
		{"postgres", peers, modeCluster},
		{"-c work_mem=7MB", "", modeSingle},
		{"-C port", "", modeSingle},
		{"bash", peers, modePassthrough},
		{"psql --version", peers, modePassthrough},
		{"/usr/lib/postgresql/17/bin/postgres", peers, modePassthrough},
		{"--version", peers, modePassthrough},
		{"postgres -c a=b --version", peers, modePassthrough},
		{"postgres -?", "", modePassthrough},
		{"postgres --describe-config", "", modePassthrough},
		{"postgres --single", "", modeSingle},
	} {
		got, args := dispatch(strings.Fields(c.args), []string{c.env})
		if got != c.want {
			t.Errorf("%q %q: got %d", c.args, c.env, got)
		}
		if len(args) == 0 {
			t.Errorf("%q: no arguments left", c.args)
		}
	}
}

func TestCommands(t *testing.T) {
	for _, c := range []struct {
		args     string
		code     int
		out, err string
	}{
		{"version", 0, "pgquorum ", ""},
		{"--version", 0, "pgquorum ", ""},
		{"help", 0, "usage: pgquorum COMMAND", ""},
		{"", exitUsage, "", "usage: pgquorum COMMAND"},
		{"frobnicate", exitUsage, "", `unknown command "frobnicate"`},
		{"docs configuration", 0, "# Configuration", ""},
		{"docs", exitUsage, "", "usage"},
	} {
		var out, err bytes.Buffer
		code := run(context.Background(), strings.Fields(c.args), nil, strings.NewReader(""), &out, &err)
		if code != c.code || !strings.Contains(out.String(), c.out) || !strings.Contains(err.String(), c.err) {
			t.Errorf("%q: %d %q %q", c.args, code, out.String(), err.String())
		}
	}
}

func TestUsers(t *testing.T) {
	u, ok := parsePasswd("root:x:0:0::/root:/bin/sh\npostgres:x:999:998::/var/lib/postgresql:/bin/bash\n# x\n",
		func(name string, _ int) bool { return name == "postgres" })
	if !ok || u.UID != 999 || u.GID != 998 || u.Home != "/var/lib/postgresql" {
		t.Errorf("got %+v", u)
	}
	got := parseGroups("ssl-cert:x:101:x,postgres\npostgres:x:998:postgres\nother:x:5:postgresql\n", "postgres", 998)
	if !slices.Equal(got, []int{998, 101}) {
		t.Errorf("got %v", got)
	}
}

func TestIdentity(t *testing.T) {
	dir := t.TempDir()
	first, err := loadIdentity(dir, config.RoleData)
	if err != nil || !first.fresh || first.boot.Number != 1 || first.incarnation == 0 || first.boot.ID == 0 || first.kernelBootID == "" {
		t.Fatalf("got %+v, %v", first, err)
	}
	second, err := loadIdentity(dir, config.RoleData)
	if err != nil || second.fresh || second.boot.Number != 2 || second.incarnation != first.incarnation || second.boot.ID == first.boot.ID {
		t.Fatalf("got %+v, %v", second, err)
	}
	third, err := loadIdentity(dir, config.RoleData)
	if want := []cluster.Boot{first.boot, second.boot, third.boot}; err != nil || !slices.Equal(third.boots, want) {
		t.Fatalf("boots %v, want %v, %v", third.boots, want, err)
	}
	if err := third.markRegistered(); err != nil {
		t.Fatal(err)
	}
	fourth, err := loadIdentity(dir, config.RoleData)
	if want := []cluster.Boot{third.boot, fourth.boot}; err != nil || !slices.Equal(fourth.boots, want) || fourth.boot.Number != 4 {
		t.Fatalf("boots after boot 3 was registered: %v, want %v, %v", fourth.boots, want, err)
	}
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	good, err := os.ReadFile(filepath.Join(dir, identityFile))
	if err != nil {
		t.Fatal(err)
	}
	for _, bad := range []string{"", "{}", `{"incarnation":"12"}`, `{"incarnation":"0000000000000000"}`, "\x00\x00\x00"} {
		write(identityFile, bad)
		if got, err := loadIdentity(dir, config.RoleData); err == nil || !strings.Contains(err.Error(), "damaged") {
			t.Errorf("%q: got %+v, %v", bad, got, err)
		}
	}
	if err := os.Remove(filepath.Join(dir, identityFile)); err != nil {
		t.Fatal(err)
	}
	if got, err := loadIdentity(dir, config.RoleData); err == nil || !strings.Contains(err.Error(), "is missing, but boot is there") {
		t.Errorf("votes without an identity were taken over: %+v, %v", got, err)
	}
	write(identityFile, string(good))
	for _, bad := range []string{"", "\n", "4\n", "4.00000000000000ff\n4.00000000000000fe\n", "1.0000000000000000\n", "1.ff\n"} {
		write(bootFile, bad)
		if got, err := loadIdentity(dir, config.RoleData); err == nil || !strings.Contains(err.Error(), "damaged") {
			t.Errorf("a damaged list of boots was taken: %q: %+v, %v", bad, got, err)
		}
	}
	if err := os.Remove(filepath.Join(dir, bootFile)); err != nil {
		t.Fatal(err)
	}
	if got, err := loadIdentity(dir, config.RoleData); err != nil || got.boot.Number != 1 {
		t.Errorf("a first start that was cut off is not resumed: %+v, %v", got, err)
	}
}

// A volume keeps its role: the others count on what its incarnation was when it joined.
func TestRoleOfTheVolume(t *testing.T) {
	for role, other := range map[string]string{config.RoleData: config.RoleWitness, config.RoleWitness: config.RoleData} {
		dir := t.TempDir()
		first, err := loadIdentity(dir, role)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := loadIdentity(dir, other); !errors.Is(err, errEnvironment) || !strings.Contains(err.Error(), "made with PGQUORUM_ROLE="+role) {
			t.Errorf("%s: got %v", role, err)
		}
		if again, err := loadIdentity(dir, role); err != nil || again.incarnation != first.incarnation || again.boot.Number != 2 {
			t.Errorf("%s: the refused start has left something: %+v, %v", role, again, err)
		}
	}
}

func TestConfigurationErrorsEndIn78(t *testing.T) {
	var out, stderr bytes.Buffer
	code := run(context.Background(), []string{"run", "-c", "synchronous_standby_names=x"},
		[]string{"PGQUORUM_PEERS=a,b", "PGDATA=/nowhere/pg"}, strings.NewReader(""), &out, &stderr)
	for _, want := range []string{"PGQUORUM_SECRET: is missing", "openssl rand -hex 32", "is not in PGQUORUM_PEERS", "synchronous_standby_names is managed"} {
		if !strings.Contains(stderr.String(), want) {
			t.Errorf("no %q in\n%s", want, stderr.String())
		}
	}
	if code != exitConfig || out.Len() > 0 {
		t.Errorf("code %d, output %q", code, out.String())
	}
}

func TestVolumeLock(t *testing.T) {
	dir := t.TempDir()
	var first, second volumeLock
	if err := first.acquire(context.Background(), dir, 0, func() { t.Error("waits") }); err != nil {
		t.Fatal(err)
	}
	waited := false
	if err := second.acquire(context.Background(), dir, 0, func() { waited = true }); !errors.Is(err, errLocked) || !waited {
		t.Errorf("got %v, waited %v", err, waited)
	}
	ctx, cancel := context.WithCancel(context.Background())
	if err := second.acquire(ctx, dir, lockWait, cancel); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	if err := second.acquire(context.Background(), dir, lockWait, first.Close); err != nil {
		t.Error(err)
	}
	second.Close()
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("left something in the directory: %v %v", entries, err)
	}
}

func itoa(n int) string { return strconv.Itoa(n) }

// eventually polls a condition; the bound only matters when the test fails.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		if ok() {
			return
		}
	}
	t.Fatalf("never happened: %s", what)
}
