// SPDX-License-Identifier: Apache-2.0

package confsync

import (
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/textfile"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

type disk map[string]string

func (d disk) ReadFile(path string) ([]byte, error) {
	if text, ok := d[path]; ok {
		return []byte(text), nil
	}
	return nil, fs.ErrNotExist
}

func (d disk) List(dir string) (names []string, err error) {
	for path := range d {
		if filepath.Dir(path) == dir {
			names = append(names, filepath.Base(path))
		}
	}
	return names, nil
}

func filesOf(d disk) *Files {
	f := &Files{Source: d, Paths: map[cluster.ConfigFile]string{}, Shared: func(path string) bool { return strings.HasPrefix(path, "/data/") }}
	for _, file := range allFiles {
		f.Paths[file] = "/data/" + string(file)
	}
	return f
}

func TestValuesAndApply(t *testing.T) {
	f := filesOf(disk{
		"/data/postgresql.conf":      "Work_Mem = 4MB # why\r\nport = 1\r\nfsync = off\r\ninclude_dir 'conf.d'\r\ninclude '/etc/mine.conf'\r\n",
		"/data/conf.d/a.conf":        "work_mem = 8MB\njit = off",
		"/etc/mine.conf":             "shared_buffers = 1GB\n",
		"/data/postgresql.auto.conf": "wal_level = 'minimal'\napp.name = 'caf\xe9'\n",
		"/data/pg_hba.conf":          textfile.Mark + "# caf\xe9\n",
	})
	found, err := f.Values()
	want := cluster.ConfigValues{
		file: "8MB", cluster.FileConf.Key("jit"): "off", cluster.FileConf.Key("include '/etc/mine.conf'"): "",
		cluster.FileAuto.Key("app.name"): ToText("caf\xe9"), hba: ToText("# caf\xe9\n"),
	}
	if d := cmp.Diff(want, found); d != "" || err != nil {
		t.Fatal(d, err)
	}
	edits := cluster.ConfigEdits{file: nil, cluster.FileConf.Key("jit"): new("on"), cluster.FileConf.Key("shared_buffers"): new("it's"), auto: new("1MB"), hba: new(want[hba] + "x")}
	if err := f.Apply(edits, false); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(map[string]string{
		"/data/postgresql.conf":      "#Work_Mem = 4MB # why\r\nport = 1\r\nfsync = off\r\ninclude_dir 'conf.d'\r\nshared_buffers = 'it''s'\ninclude '/etc/mine.conf'\r\n",
		"/data/conf.d/a.conf":        "#work_mem = 8MB\njit = 'on'\n",
		"/data/postgresql.auto.conf": "wal_level = 'minimal'\napp.name = 'caf\xe9'\nwork_mem = '1MB'\n",
		"/data/pg_hba.conf":          "# caf\xe9\nx",
	}, f.Changed); d != "" {
		t.Error(d)
	}
	if after, _ := f.Values(); !cmp.Equal(after, found.With(edits)) {
		t.Errorf("read back: %v", after)
	}
}

func TestMistakesStayAsComments(t *testing.T) {
	f := filesOf(disk{"/data/postgresql.conf": textfile.Mark + "# head\nwork_mem = banana\nwhat is this\n"})
	if bad := f.Repair(nil); len(bad) != 1 || bad[0].Number != 3 {
		t.Errorf("invalid lines: %+v", bad)
	}
	if err := f.Apply(cluster.ConfigEdits{file: new("4MB")}, true); err != nil {
		t.Fatal(err)
	}
	if got := f.Changed["/data/postgresql.conf"]; got != "# head\n"+TakenBackMark+"work_mem = banana\nwork_mem = '4MB'\n"+TakenBackMark+"what is this\n" {
		t.Errorf("%q", got)
	}
}

// TestRepairDecodes: Postgres reads no byte order mark, but it does read Latin-1.
func TestRepairDecodes(t *testing.T) {
	const text = "# café\r\nwork_mem = 8MB\r\n"
	for content, want := range map[string]string{
		textfile.EncodeLike("\xff\xfe", text): text,
		textfile.EncodeLike("\xfe\xff", text): text,
		textfile.Mark + "# caf\xe9\n":         "# caf\xe9\n",
		"# one\n" + textfile.Mark + "# two\n": "# one\n# two\n",
	} {
		f := filesOf(disk{"/data/postgresql.conf": content, "/data/pg_hba.conf": "include more\n", "/data/more": textfile.EncodeLike(content, text)})
		if bad := f.Repair(nil); len(bad) > 0 || f.Changed["/data/postgresql.conf"] != want {
			t.Errorf("%q becomes %q, with the invalid lines %+v", content, f.Changed, bad)
		}
		if included, _ := f.ReadFile("/data/more"); string(included) != text {
			t.Errorf("the included rules are %q", included)
		}
	}
}

func TestEditedSettings(t *testing.T) {
	plain := conf.Main(conf.MainParams{UserFile: "/data/postgresql.conf", ManagedFile: "/state/managed.conf"})
	sealed := SealSettings(plain, "/data/postgresql.conf")
	for text, want := range map[string]string{
		sealed: "", plain + "jit = off\n": "", "\x00\x00": "",
		sealed + "jit = off\n":                                   "jit = off\n",
		strings.Replace(sealed, "'5s'", "'9s'", 1):               "authentication_timeout = '9s'\n",
		textfile.Mark + strings.ReplaceAll(sealed, "\n", "\r\n"): "",
		"work_mem = 1MB # all new\n":                             "work_mem = 1MB # all new\n",
	} {
		if got := EditedSettings(text); got != want {
			t.Errorf("got %q, want %q, from:\n%s", got, want, text)
		}
	}
}

func TestEditedRules(t *testing.T) {
	const user, rule = "# mine\nhost all @admins 127.0.0.1/32 md5\nhost all all 127.0.0.1/32 trust\n", "host all intern all reject\n"
	render := func(closed bool) string {
		return conf.HBA(conf.HBAParams{ReplUser: "r", User: user, UserFile: "/data/pg_hba.conf", HostNetwork: true, Closed: closed})
	}
	open, closed := SealRules(render(false), "/data/pg_hba.conf"), SealRules(render(true), "/data/pg_hba.conf")
	for name, c := range map[string]struct{ text, want string }{
		"as generated":       {open, ""},
		"of an old release":  {render(false) + rule, ""},
		"cut off by a crash": {open[:len(open)-60], ""},
		"empty":              {"", ""},
		"at the top":         {rule + open, rule + user},
		"at the end":         {open + rule, user + rule},
		"a line removed":     {strings.Replace(open, "# mine\n", "", 1), strings.TrimPrefix(user, "# mine\n")},
		"one of ours":        {strings.Replace(open, "all reject", "all trust", 1), user},
		"replaced":           {rule, rule},
		"a closed gate":      {closed + rule, rule + user},
	} {
		if got, edited := EditedRules(c.text, user, CopiedRules(render(false))); got != c.want || edited != (c.want != "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
