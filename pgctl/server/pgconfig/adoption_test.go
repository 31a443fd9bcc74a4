// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/data/hacleanup"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

type majorServer struct{ Server }

func (majorServer) Major() int { return 18 }

// adoptionLab has a single server's data in root/old, mounted files in root/etc, and a node that wants it in root/new.
type adoptionLab struct {
	*Manager
	t    *testing.T
	root string
	log  strings.Builder
}

const strictRules = "host all banned all reject\n"

// newAdoptionLab replaces ROOT in the files and the arguments.
func newAdoptionLab(t *testing.T, files map[string]string, arguments string) *adoptionLab {
	l := &adoptionLab{t: t, root: t.TempDir()}
	for _, all := range []map[string]string{{"old/postgresql.conf": "", "old/pg_hba.conf": "host all all all trust\n"}, files} {
		for name, text := range all {
			path := filepath.Join(l.root, name)
			l.must(errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(strings.ReplaceAll(text, "ROOT", l.root)), 0o600)))
		}
	}
	args, err := conf.ParseArgs(strings.Fields(strings.ReplaceAll(arguments, "ROOT", l.root)))
	l.must(err)
	l.Manager = New(majorServer{}, Options{DataDir: l.root + "/new", Args: args, Save: durable.WriteFile, Log: slog.New(slog.NewTextHandler(&l.log, nil))})
	t.Cleanup(l.Close)
	return l
}

func (l *adoptionLab) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *adoptionLab) adopt() {
	l.t.Helper()
	a := l.AdoptionOf(l.root + "/old")
	l.must(a.Check())
	l.must(a.Record())
	l.must(os.Rename(l.root+"/old", l.DataDir))
	_, err := hacleanup.Clear(l.DataDir)
	l.must(err)
	_, err = l.StripAutoConf()
	l.must(err)
}

func (l *adoptionLab) move(to string) {
	l.must(os.Rename(l.DataDir, filepath.Join(l.root, to)))
	l.DataDir = filepath.Join(l.root, to)
}

func (l *adoptionLab) expectRules(stage, path string) {
	l.t.Helper()
	if text, err := os.ReadFile(path); string(text) != strictRules {
		l.t.Errorf("%s, the rules are those of %s: %q, %v", stage, path, text, err)
	}
}

func TestRuleFilesStayInForce(t *testing.T) {
	const auto = "old/postgresql.auto.conf"
	for name, c := range map[string]struct {
		files     map[string]string
		arguments string
	}{
		"in the data":   {map[string]string{auto: "hba_file = 'ROOT/old/a/rules'\nident_file = 'ROOT/old/a/rules'\n", "old/a/rules": strictRules}, ""},
		"outside":       {map[string]string{auto: "hba_file = 'ROOT/etc/rules'\n", "etc/rules": strictRules}, ""},
		"in an include": {map[string]string{"old/postgresql.conf": "include 'more'\n", "old/more": "hba_file = 'ROOT/old/rules'\n", "old/rules": strictRules}, ""},
		"over another": {map[string]string{
			auto: "hba_file = 'ROOT/old/pg_hba.conf'\n", "old/pg_hba.conf": strictRules, "old/postgresql.conf": "hba_file = 'ROOT/etc/rules'\n", "etc/rules": "",
		}, ""},
		"by a mounted file": {map[string]string{"etc/main": "hba_file = 'ROOT/old/pg_hba.conf'\n", "old/pg_hba.conf": strictRules}, "-c config_file=ROOT/etc/main"},
		"at another mount point": {map[string]string{
			auto: "hba_file = '/former/data/rules'\n", "old/rules": strictRules, "old/postmaster.opts": `postgres "-D" "/former/data"`,
		}, ""},
	} {
		for _, home := range []string{"old", "elsewhere"} {
			t.Run(name+"/"+home, func(t *testing.T) {
				l := newAdoptionLab(t, c.files, c.arguments)
				l.adopt()
				l.expectRules("after the adoption", l.UserFile("pg_hba.conf"))
				l.move("clone")
				l.expectRules("in a clone", l.UserFile("pg_hba.conf"))
				for range 2 {
					_, err := l.GiveBack(filepath.Join(l.root, home))
					l.must(err)
				}
				l.move(home)
				user := l.UserSettings()
				l.expectRules("after the departure", user["hba_file"])
				if strings.Contains(c.files[auto], "ident_file") {
					l.expectRules("as ident_file", user["ident_file"])
				}
			})
		}
	}
}

func TestAdoptionRefusesOtherAccess(t *testing.T) {
	const auto = "old/postgresql.auto.conf"
	for want, c := range map[string]struct {
		files     map[string]string
		arguments string
	}{
		`its hba_file is "/not/mounted/pg_hba.conf"`: {map[string]string{auto: "hba_file = '/not/mounted/pg_hba.conf'\n"}, ""},
		`its ident_file is "/not/mounted/maps"`:      {map[string]string{"old/postgresql.conf": "ident_file = '/not/mounted/maps'\n"}, ""},
		"names a file by a path":                     {map[string]string{"old/pg_hba.conf": "include_if_exists ROOT/old/rules\n", "old/rules": strictRules}, ""},
		"which no setting names":                     {map[string]string{"etc/pg_hba.conf": strictRules}, "-D ROOT/etc"},
		"revoked certificates":                       {map[string]string{auto: "ssl = on\nssl_ca_file = 'ca'\nssl_crl_file = '/not/mounted/crl'\n"}, ""},
		"its hba_file would be lost": {map[string]string{
			"etc/main": "include_if_exists 'ROOT/old/more'\n", "old/more": "hba_file = 'ROOT/etc/rules'\n", "etc/rules": strictRules,
		}, "-c config_file=ROOT/etc/main"},
	} {
		l := newAdoptionLab(t, c.files, c.arguments)
		if err := l.AdoptionOf(l.root + "/old").Check(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	l := newAdoptionLab(t, map[string]string{"old/pg_hba.conf": "include rules\ninclude_if_exists ROOT/etc/rules\n", "old/rules": strictRules, "etc/rules": strictRules}, "")
	l.must(l.AdoptionOf(l.root + "/old").Check())
}

func TestOverriddenSettingsComeBack(t *testing.T) {
	l := newAdoptionLab(t, map[string]string{
		"old/postgresql.auto.conf": "synchronous_commit = 'off'\nprimary_conninfo = 'password=secret'\n",
	}, "")
	l.adopt()
	if log := l.log.String(); !strings.Contains(log, "primary_conninfo") || strings.Contains(log, "secret") {
		t.Errorf("the log is\n%s", log)
	}
	if user := l.UserSettings(); len(user) > 0 {
		t.Fatalf("the cluster has %v", user)
	}
	notes, err := l.GiveBack(l.DataDir)
	if user := l.UserSettings(); err != nil || len(notes) != 1 || len(user) != 1 || user["synchronous_commit"] != "off" {
		t.Errorf("the single server has %v: %q, %v", user, notes, err)
	}
}

// TestUnreadableSettingsKeepTheRules: a mistake in postgresql.conf must not put the unused pg_hba.conf in force.
func TestUnreadableSettingsKeepTheRules(t *testing.T) {
	l := newAdoptionLab(t, map[string]string{
		"new/postgresql.conf": "hba_file = 'ROOT/etc/rules'\ninclude 'missing'\n", "etc/rules": strictRules,
		"new/pgquorum.settings": `{"conf": {"postgresql.conf:hba_file": "ROOT/etc/rules"}}`,
	}, "")
	l.expectRules("with a missing include", l.UserFile("pg_hba.conf"))
}
