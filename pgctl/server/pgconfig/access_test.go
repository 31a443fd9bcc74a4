// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

const (
	remote     = "172.18.0.9"
	oldConf    = "old/postgresql.conf"
	oldRules   = "old/pg_hba.conf"
	oldCommand = "old/postmaster.opts"
	listensAll = "listen_addresses = '*'\n"
	onlyTLS    = "hostssl all all all trust\n"
)

func (l *adoptionLab) write(path, text string) {
	l.t.Helper()
	l.must(os.WriteFile(filepath.Join(l.root, path), []byte(text), 0o600))
}

// generate writes the pg_hba.conf that Postgres would get, and returns its rules.
func (l *adoptionLab) generate() []conf.HBARule {
	l.Dir, l.ReplUser, l.BorrowedRole = l.root, "replicator", func() string { return "" }
	l.write("pg_hba.conf", string(l.HBAText(false)))
	return conf.ReadHBA(conf.Disk{}, l.confFile("pg_hba.conf"))
}

func admits(rules []conf.HBARule, from, user string, encryption clientauth.Encryption) bool {
	client := conf.RemoteClient{Addr: netip.MustParseAddr(from)}
	login := &clientauth.Login{User: []byte(user), Database: []byte("shop")}
	return conf.GatewayLogin{Client: client, Gateway: client, Encryption: encryption, Login: login}.Judge(rules).LetsIn()
}

// TestAdoptionKeepsClientsOut: whether a client from the network gets in with TLS, at a clone (PROTOCOL 9.3.j).
func TestAdoptionKeepsClientsOut(t *testing.T) {
	type files = map[string]string
	for name, c := range map[string]struct {
		files     files
		arguments string
		admitted  bool
	}{
		"the default address":       {nil, "", false},
		"localhost":                 {files{oldConf: "listen_addresses = 'localhost, ::1'\n"}, "", false},
		"no address":                {files{oldCommand: `postgres "-c" "listen_addresses="`}, "", false},
		"a mounted file":            {files{oldConf: listensAll, "etc/main": ""}, "-c config_file=ROOT/etc/main", false},
		"all addresses":             {files{oldConf: listensAll}, "", true},
		"its command line":          {files{oldCommand: `postgres "-h" "0.0.0.0"`}, "", true},
		"as under Patroni":          {files{oldConf: "listen_addresses = '10.0.0.5'\n", oldCommand: `postgres "--listen_addresses=10.0.0.5"`}, "", true},
		"the option -i":             {files{oldCommand: `postgres "-i"`}, "-i", true},
		"the node's command line":   {files{oldCommand: `postgres "-h" "localhost"`}, "-c listen_addresses=*", true},
		"a temporary server":        {files{oldConf: listensAll, oldCommand: `postgres "-c" "listen_addresses=" "-p" "5432"`}, "", true},
		"a member's data":           {files{"old/" + confsync.GoodHBAFile: ""}, "", true},
		"a closed member's data":    {files{"old/" + confsync.GoodHBAFile: "", "old/" + adopted.File: `{"lacks": {"network": true}}`}, "", false},
		"an outdated record":        {files{oldConf: listensAll, "old/" + adopted.File: `{"lacks": {"network": true}}`}, "", true},
		"no TLS":                    {files{oldConf: listensAll, oldRules: onlyTLS}, "", false},
		"ssl = off":                 {files{oldConf: listensAll + "ssl = off\n", oldRules: onlyTLS}, "", false},
		"no TLS, and hostnossl":     {files{oldConf: listensAll, oldRules: "hostnossl all all all reject\nhost all all all trust\n"}, "", false},
		"no TLS, and an @file":      {files{oldConf: listensAll, oldRules: "@kind all all all trust\n", "old/kind": "hostssl"}, "", false},
		"TLS":                       {files{oldConf: listensAll + "ssl = on\n", oldRules: onlyTLS}, "", true},
		"TLS by its command line":   {files{oldConf: listensAll, oldRules: onlyTLS, oldCommand: `postgres "-l"`}, "", true},
		"TLS by the node's command": {files{oldConf: listensAll, oldRules: onlyTLS}, "-c ssl=on", true},
	} {
		l := newAdoptionLab(t, c.files, c.arguments)
		l.adopt()
		l.move("clone")
		if got := admits(l.generate(), remote, "app", clientauth.TLS); got != c.admitted {
			t.Errorf("%s: admitted is %v", name, got)
		}
		if notes := l.AccessNotes(); (len(notes) == 0) != c.admitted {
			t.Errorf("%s: the notes are %q", name, notes)
		}
	}
}

func TestAdoptionRefusesLostRestriction(t *testing.T) {
	for want, files := range map[string]map[string]string{
		"had listen_addresses = 'localhost' on its command line": {oldConf: listensAll, oldCommand: `postgres "-h" "localhost"`},
		"listened only on '172.18.0.2'":                          {oldConf: listensAll, oldCommand: `postgres "-h" "172.18.0.2"`},
		"had ssl = 'off' on its command line":                    {oldConf: listensAll + "ssl = on\n", oldRules: onlyTLS, oldCommand: `postgres "--ssl=off"`},
	} {
		l := newAdoptionLab(t, files, "")
		if err := l.AdoptionOf(l.root + "/old").Check(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestSettingsLiftRestrictions(t *testing.T) {
	l := newAdoptionLab(t, map[string]string{oldRules: onlyTLS}, "")
	l.adopt()
	for _, step := range []struct {
		settings string
		admitted bool
	}{{listensAll, false}, {"ssl = on\n", false}, {listensAll + "ssl = on\n", true}, {"", false}, {listensAll + "ssl = on\n", true}} {
		l.write("new/postgresql.auto.conf", step.settings)
		if got := admits(l.generate(), remote, "app", clientauth.TLS); got != step.admitted {
			t.Errorf("with %q, admitted is %v", step.settings, got)
		}
	}
	_, err := l.GiveBack(l.DataDir)
	if ssl, set := l.UserSettings()["ssl"]; err != nil || set {
		t.Errorf("a single server without a certificate gets ssl = %s: %v", ssl, err)
	}
}

func TestLaterTLSRulesApply(t *testing.T) {
	l := newAdoptionLab(t, map[string]string{oldConf: listensAll}, "")
	l.adopt()
	l.write("new/pg_hba.conf", "hostnossl all all all reject\n"+onlyTLS)
	if rules := l.generate(); !admits(rules, remote, "app", clientauth.TLS) || admits(rules, remote, "app", clientauth.Plain) {
		t.Errorf("the rules are %q", rules)
	}
}

func TestUnreadableRecordOpensNothing(t *testing.T) {
	l := newAdoptionLab(t, nil, "")
	l.adopt()
	l.generate()
	l.write("new/"+adopted.File, "{")
	if admits(l.generate(), remote, "app", clientauth.Plain) {
		t.Error("the client is admitted")
	}
}

// TestGeneratedEditKeepsTLSRules: the user's file must not get the rules as they were changed for Postgres.
func TestGeneratedEditKeepsTLSRules(t *testing.T) {
	const rules, added = "hostnossl all app all trust\n" + onlyTLS, "host all intern all reject\n"
	for _, files := range []map[string]string{{oldRules: rules}, {oldRules: "include more\n", "old/more": rules}} {
		l := newAdoptionLab(t, files, "")
		l.adopt()
		l.generate()
		l.write("pg_hba.conf", string(l.HBAText(false))+added)
		if text, edited := l.editedRules("pg_hba.conf"); !edited || text != rules+added {
			t.Errorf("the user's file would be %q", text)
		}
	}
}

func randomRules(r *rand.Rand) string {
	pick := func(all ...string) string { return all[r.IntN(len(all))] }
	var b strings.Builder
	for range r.IntN(5) {
		fmt.Fprint(&b, pick("", "", " \t", "# ", "# a comment \\\n"), pick("host", "hostssl", "hostnossl", `"hostssl"`, "hostno\\\nssl", "hostnogssenc"),
			pick(" all ", "\tall ", " \\\n all ", " \\\nhostssl "), pick("app,other ", "app "), pick("all ", "127.0.0.1/32 ", "172.16.0.0/12 ", "::/0 "),
			pick("trust", "reject"), pick("\n", "\r\n", " # hostssl\n"))
	}
	return b.String()
}

// TestAdoptionAdmitsTheSame: with any rules, exactly those clients get in that the old server admitted.
func TestAdoptionAdmitsTheSame(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	for range 200 {
		listens, main, included := r.IntN(2) == 0, randomRules(r)+"include more\n"+randomRules(r), randomRules(r)
		files := map[string]string{oldRules: main, "old/more": included}
		if listens {
			files[oldConf] = listensAll
		}
		l := newAdoptionLab(t, files, "")
		before := conf.ReadHBA(conf.Disk{}, filepath.Join(l.root, oldRules))
		l.must(l.AdoptionOf(l.root + "/old").Record())
		l.DataDir = l.root + "/old"
		after := l.generate()
		for _, from := range []string{"127.0.0.1", "::1", remote, "10.0.0.1", "126.255.255.255", "128.0.0.0", "fd00::1", "2001:db8::1", "64:ff9b::1"} {
			isReached := listens || netip.MustParseAddr(from).IsLoopback()
			for _, user := range []string{"app", "other"} {
				want := isReached && admits(before, from, user, clientauth.Plain)
				if admits(after, from, user, clientauth.Plain) != want || admits(after, from, user, clientauth.TLS) != want {
					t.Fatalf("%s from %s was admitted: %v. The rules were %q, and are\n%s", user, from, want, before, l.HBAText(false))
				}
			}
		}
		l.Close()
	}
}

// TestRenewedRulesApply: the file and its includes are read through mounts that a gateway has passed on (PROTOCOL 16.40.a).
func TestRenewedRulesApply(t *testing.T) {
	const open = "host all all all trust\n"
	for replaced, newer := range map[string]string{"etc/rules": "newer/rules", "etc/more": "newer/more", "etc": "newer"} {
		l := newAdoptionLab(t, map[string]string{
			"etc/rules": "include more\n" + open, "etc/more": "# none\n", "newer/rules": strictRules + open, "newer/more": strictRules,
		}, "-c hba_file=ROOT/etc/rules")
		renewed := new(mounts.Renewed)
		l.ruleSource = renewed
		if !admits(l.generate(), remote, "banned", clientauth.Plain) {
			t.Fatal("the old rules reject the role")
		}
		f, err := os.Open(filepath.Join(l.root, newer))
		l.must(err)
		renewed.Renew(filepath.Join(l.root, replaced), f)
		if rules := l.generate(); admits(rules, remote, "banned", clientauth.Plain) || !admits(rules, remote, "app", clientauth.Plain) {
			t.Errorf("after the renewal of %s, the rules are %q", replaced, rules)
		}
	}
}
