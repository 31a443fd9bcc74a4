// SPDX-License-Identifier: Apache-2.0

package confsync

import (
	"maps"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func includingDisk() disk {
	return disk{
		"/data/pg_hba.conf":      "include_if_exists \"no way.conf\" # why\r\ninclude_if_exists absent\ninclude_dir hba.d\ninclude /etc/mine\nhost all all all md5\n",
		"/data/no way.conf":      "host all intern all reject\r\nhost all caf\xe9 all reject",
		"/data/hba.d/a.conf":     "host all ann,@staff,@nobody \\\n all cert\n",
		"/data/hba.d/staff":      "bob, \"c d\" # who\n\"@eve\"\n",
		"/data/hba.d/nobody":     "# yet\n",
		"/data/hba.d/b.conf.bak": "host all all all trust\n",
		"/etc/mine":              "host all mine all reject\n",
	}
}

func hbaValue(d disk) string {
	value, _ := filesOf(d).Text(cluster.FileHBA)
	return value
}

func (d disk) write(t *testing.T, value string) {
	t.Helper()
	f := filesOf(d)
	if err := f.Apply(cluster.ConfigEdits{hba: &value}, false); err != nil {
		t.Fatal(err)
	}
	if maps.Copy(d, f.Changed); hbaValue(d) != value {
		t.Errorf("wrote\n%s\nand read back\n%s", value, hbaValue(d))
	}
}

func TestIncludedRulesAreReplicated(t *testing.T) {
	primary := includingDisk()
	value := hbaValue(primary)
	want := "host all intern all reject|host all caf\xe9 all reject|host all ann,bob,\"c d\",\"@eve\" all cert|include \"/etc/mine\"|host all all all md5"
	if got := FromText(strings.Join(cluster.ConfigRules(value), "|")); got != want {
		t.Errorf("the rules are %q", got)
	}
	standby := disk{"/data/hba.d/old.conf": "host all all all trust\n", "/data/absent": "host all all all trust\n"}
	standby.write(t, value)
	for _, path := range []string{"/data/pg_hba.conf", "/data/no way.conf", "/data/hba.d/staff"} {
		if standby[path] != primary[path] {
			t.Errorf("%s has %q", path, standby[path])
		}
	}
	if got := standby["/data/hba.d/old.conf"]; got != "#host all all all trust\n" || standby["/etc/mine"] != "" {
		t.Errorf("the standby has %q", standby)
	}
	standby.write(t, "host all guest all reject\n"+value) // the rules count, and not the comment
	standby.write(t, hbaValue(disk{"/data/pg_hba.conf": "include a\n", "/data/a": "include a\ninclude a\n"}))
}

func TestRuleCommands(t *testing.T) {
	const rule, all = "host all guest all reject\n", "host all all all md5\n"
	for name, c := range map[string]struct {
		edit         func(string, cluster.ConfigRequest) (string, error)
		number       int
		before, want string // pg_hba.conf|the included file
	}{
		"a shadowed copy moves up": {addRule, 0, all + rule + "|", rule + all + "|"},
		"it is first already":      {addRule, 0, "include x\n|" + rule, "include x\n|" + rule},
		"before an include":        {addRule, 0, "include x\n|" + all + rule, rule + "include x\n|" + all},
		"within an include":        {addRule, 2, "include x\n|local all all peer\n" + all, "include x\n|local all all peer\n" + rule + all},
		"where it cannot match":    {addRule, 2, all + "|", "the rule would have no effect, because rule 1 matches all of its connections first: give a position up to 1"},
		"after a narrower rule":    {addRule, 2, "host all all ::1/128 md5\n|", "host all all ::1/128 md5\n" + rule + "|"},
		"every copy goes":          {removeRule, 0, rule + "include x\n" + rule + "|" + rule + all, "include x\n|" + all},
	} {
		main, included, _ := strings.Cut(c.before, "|")
		d := disk{"/data/pg_hba.conf": main, "/data/x": included}
		got, err := c.edit(hbaValue(d), cluster.ConfigRequest{Rule: rule, Number: c.number})
		if err != nil {
			got = err.Error()
		} else {
			d.write(t, got)
			got = d["/data/pg_hba.conf"] + "|" + d["/data/x"]
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestIncludesWaitForAllNodes(t *testing.T) {
	d := includingDisk()
	f := filesOf(d)
	f.OwnIncludes = ClusterFor(&cluster.State{Level: cluster.LevelRuleFiles - 1}, 1).OwnIncludes
	if got, _ := f.Text(cluster.FileHBA); got != d["/data/pg_hba.conf"] {
		t.Errorf("an older node would lose its directives to:\n%s", got)
	}
}

// TestIncludesAfterUpdate: that a new release reads the included files makes no node's rules its own.
func TestIncludesAfterUpdate(t *testing.T) {
	p, s := newLab(t)
	d := includingDisk()
	p.edit(hba, new(d["/data/pg_hba.conf"])).sync()
	s.sync().edit(hba, new(hbaValue(d))).sync()
	d["/data/pg_hba.conf"] += "local all all peer\n"
	p.edit(hba, new(d["/data/pg_hba.conf"])).sync()
	s.has(hba, d["/data/pg_hba.conf"])
	s.edit(hba, new(hbaValue(d))).sync()
	p.primary, s.primary = false, true
	p.sync()
	s.sync().clusterHas(hba, hbaValue(d))
	p.has(hba, hbaValue(d))
}
