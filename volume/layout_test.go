// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/wal"
)

const (
	hex   = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
	other = "fedcba9876543210fedcba9876543210fedcba9876543210fedcba9876543210"
)

// mountsOf builds a container's mount table from words of the form MOUNTPOINT=VOLUME.
func mountsOf(words string) []Mount {
	text := "22 1 0:20 / / rw - overlay overlay rw\n23 22 0:21 / /dev/shm rw - tmpfs shm rw\n"
	for word := range strings.FieldsSeq(words) {
		point, what, _ := strings.Cut(word, "=")
		switch what {
		case "tmpfs":
			text += "26 22 0:9 / " + point + " rw - tmpfs tmpfs rw\n"
		case "bind":
			text += "26 22 8:1 /srv/my\\040data " + point + " rw - ext4 /dev/sda1 rw\n"
		default:
			text += "24 22 8:1 /var/lib/docker/volumes/" + what + "/_data " + point + " rw,relatime - ext4 /dev/sda1 rw\n"
		}
	}
	return ParseMounts(text)
}

// factsOf builds Facts. data has words of the form PATH=MAJOR, and states lists state directories.
func factsOf(mounts, data, states string) Facts {
	f := Facts{Mounts: mountsOf(mounts), States: strings.Fields(states)}
	for word := range strings.FieldsSeq(data) {
		path, major, _ := strings.Cut(word, "=")
		f.Data = append(f.Data, Data{Path: path, Major: major, State: wal.StateShutDown})
	}
	return f
}

const (
	lib     = "/var/lib/postgresql"
	newLine = lib + "=pg1"                             // the volume line of this image
	new17   = newLine + " " + lib + "/data=" + other   // on an image up to 17, which declares a volume below
	oldLine = lib + "=" + hex + " " + lib + "/data=db" // the user's volume line of an image up to 17
	noLine  = lib + "=" + hex + " " + lib + "/data=" + other
)

const (
	d16 = lib + "/16/docker"
	d17 = lib + "/17/docker"
	in  = lib + "/data/17/docker"
)

type layoutCase struct {
	name                string
	mounts, data, state string // facts
	asked               Request
	adopt, member       bool
	want, wantState     string
	bad, trouble, waits string // substrings of the messages; empty: none
	adopts              string
	used, kit           string // what the state directory says
}

var layouts = []layoutCase{
	{name: "new and empty", mounts: newLine, want: d17, wantState: lib + "/pgquorum"},
	{name: "the empty volume of the base image below", mounts: new17, want: d17, wantState: lib + "/pgquorum"},
	{name: "in use", mounts: new17, data: d17 + "=17", state: lib + "/pgquorum", want: d17, wantState: lib + "/pgquorum"},
	{name: "old line, empty", mounts: oldLine, want: in, wantState: lib + "/data/pgquorum"},
	{name: "old line, a directory of the host", mounts: lib + "=" + hex + " " + lib + "/data=bind", want: in, wantState: lib + "/data/pgquorum"},
	{name: "no volume above the user's", mounts: lib + "/data=db", want: in, wantState: lib + "/data/pgquorum"},
	{name: "no volume line", mounts: noLine, want: d17, wantState: lib + "/pgquorum", bad: "is on an anonymous volume"},
	{name: "no volume at all", want: d17, wantState: lib + "/pgquorum", bad: "lost with the container"},
	{name: "tmpfs", mounts: lib + "=tmpfs", want: d17, wantState: lib + "/pgquorum", bad: "is on a tmpfs"},
	{name: "anonymous for a test", mounts: noLine, asked: Request{Ephemeral: true}, want: d17, wantState: lib + "/pgquorum"},
	{name: "anonymous and in use", mounts: noLine, data: d17 + "=17", want: d17, wantState: lib + "/pgquorum",
		trouble: "docker run --rm -v " + hex + ":/from -v pg1-data:/to postgres:17 cp -a /from/. /to/"},
	{name: "anonymous and in use, the user's is empty", mounts: oldLine, data: d17 + "=17", want: d17, wantState: lib + "/pgquorum",
		trouble: "-v " + hex + ":/from -v db:/to"},
	{name: "copied there", mounts: oldLine, data: d17 + "=17 " + in + "=17", want: in, wantState: lib + "/data/pgquorum"},

	{name: "old data without PGQUORUM_ADOPT", mounts: oldLine, data: lib + "/data=17", want: in, wantState: lib + "/data/pgquorum",
		waits: "there is data of Postgres 17 in /var/lib/postgresql/data: set PGQUORUM_ADOPT=yes"},
	{name: "adopted", mounts: oldLine, data: lib + "/data=17", adopt: true, want: in, wantState: lib + "/data/pgquorum", adopts: lib + "/data"},
	{name: "adopted before", mounts: oldLine, data: in + "=17", state: lib + "/data/pgquorum", want: in, wantState: lib + "/data/pgquorum"},
	{name: "adopted before, mounted as new", mounts: new17, data: d17 + "=17", state: lib + "/pgquorum", want: d17, wantState: lib + "/pgquorum"},
	{name: "old data, mounted as new", mounts: new17, data: lib + "=17", adopt: true, want: d17, wantState: lib + "/pgquorum", adopts: lib},
	{name: "old data in a directory", mounts: newLine, data: lib + "/17/main=17", adopt: true, want: d17, wantState: lib + "/pgquorum", adopts: lib + "/17/main"},
	{name: "both lines", mounts: lib + "=pg1 " + lib + "/data=db", data: lib + "/data=17", adopt: true, want: in, wantState: lib + "/data/pgquorum", adopts: lib + "/data"},
	{name: "old data on an anonymous volume", mounts: noLine, data: lib + "/data=17", adopt: true, want: in, wantState: lib + "/data/pgquorum",
		waits: "docker run --rm -v " + other + ":/from"},
	{name: "two of them", mounts: newLine, data: lib + "=17 " + lib + "/17/main=17", adopt: true, want: d17, wantState: lib + "/pgquorum", waits: "takes one"},
	{name: "of a member", mounts: newLine, data: lib + "/17/data=17", adopt: true, member: true, state: lib + "/pgquorum", want: d17, wantState: lib + "/pgquorum",
		waits: "set PGDATA"},

	{name: "another major", mounts: newLine, data: lib + "/16/docker=16", adopt: true, want: d17, wantState: lib + "/pgquorum",
		waits: "Postgres 16 in /var/lib/postgresql/16/docker: this image has Postgres 17: go back to the image of 16, or upgrade it (docs/guides/upgrade.md)"},
	{name: "a newer one", mounts: oldLine, data: lib + "/data=18", want: in, wantState: lib + "/data/pgquorum", waits: "cannot read it: go back to the image of 18"},
	{name: "another major of an adopted volume", mounts: oldLine, data: lib + "/data/16/docker=16", state: lib + "/data/pgquorum", member: true, want: in,
		wantState: lib + "/data/pgquorum", waits: "start the image of 16 for some minutes"},
	{name: "another major in N/data", mounts: newLine, asked: Request{DataDir: lib + "/17/data"}, data: lib + "/16/data=16", state: lib + "/16/pgquorum",
		want: lib + "/17/data", wantState: lib + "/pgquorum", waits: "go back to the image of 16"},
	{name: "N/data", mounts: newLine, asked: Request{DataDir: lib + "/17/data"}, want: lib + "/17/data", wantState: lib + "/pgquorum"},
	{name: "N/data with the state of before", mounts: newLine, asked: Request{DataDir: lib + "/17/data"}, data: lib + "/17/data=17", state: lib + "/17/pgquorum",
		want: lib + "/17/data", wantState: lib + "/17/pgquorum"},

	{name: "PGDATA below the old mount point", mounts: oldLine, asked: Request{DataDir: lib + "/data/pgdata"}, data: lib + "/data/pgdata=17",
		want: lib + "/data/pgdata", wantState: lib + "/data/pgquorum"},
	{name: "another major in PGDATA itself", mounts: oldLine, asked: Request{DataDir: lib + "/data/pgdata"}, data: lib + "/data/pgdata=16", member: true,
		want: lib + "/data/pgdata", wantState: lib + "/data/pgquorum", waits: "start the image of 16 for some minutes"},

	{name: "a newer image", mounts: newLine, data: d16 + "=16", state: lib + "/pgquorum", used: d16, kit: "16", member: true, want: d16, wantState: lib + "/pgquorum"},
	{name: "a newer image, old line", mounts: oldLine, data: lib + "/data/16/docker=16", state: lib + "/data/pgquorum", used: lib + "/data/16/docker", kit: "16",
		member: true, want: lib + "/data/16/docker", wantState: lib + "/data/pgquorum"},
	{name: "a newer image, PGDATA the same", mounts: oldLine, asked: Request{DataDir: lib + "/data/pgdata"}, data: lib + "/data/pgdata=16", state: lib + "/data/pgquorum",
		used: lib + "/data/pgdata", kit: "16", member: true, want: lib + "/data/pgdata", wantState: lib + "/data/pgquorum"},
	{name: "a newer image without a kit", mounts: newLine, data: d16 + "=16", state: lib + "/pgquorum", used: d16, member: true, want: d16, wantState: lib + "/pgquorum",
		waits: "start the image of 16 for some minutes"},
	{name: "an older image", mounts: newLine, data: lib + "/18/docker=18", state: lib + "/pgquorum", used: lib + "/18/docker", kit: "18", member: true,
		want: lib + "/18/docker", wantState: lib + "/pgquorum", waits: "go back to the image of 18"},
	{name: "an older image, whose data is still there", mounts: newLine, data: d17 + "=17 " + lib + "/18/docker=18", state: lib + "/pgquorum", used: lib + "/18/docker",
		member: true, want: lib + "/18/docker", wantState: lib + "/pgquorum", waits: "go back to the image of 18"},
	{name: "the user has moved the data", mounts: newLine, asked: Request{DataDir: lib + "/new"}, data: d17 + "=17 " + lib + "/new=17", state: lib + "/pgquorum", used: d17,
		member: true, want: lib + "/new", wantState: lib + "/pgquorum"},
	{name: "PGDATA is a volume", mounts: oldLine, asked: Request{DataDir: lib + "/data"}, want: lib + "/data", wantState: lib + "/pgquorum", bad: "PGQUORUM_STATE_DIR is not set"},
	{name: "PGDATA elsewhere", mounts: "/my=pg1", asked: Request{DataDir: "/my/pg"}, want: "/my/pg", wantState: "/my/pgquorum"},
	{name: "state elsewhere", mounts: "/my=pg1 /s=pg2", asked: Request{DataDir: "/my/pg", StateDir: "/s/x"}, want: "/my/pg", wantState: "/s/x", bad: "another volume"},
	{name: "state within", mounts: "/my=pg1", asked: Request{DataDir: "/my/pg", StateDir: "/my/pg/x"}, want: "/my/pg", wantState: "/my/pg/x", bad: "inside the data directory"},
}

// For each set of volumes: where a node's data and state are, whether it may run there, and what it does with existing
// data.
func TestLayouts(t *testing.T) {
	for _, c := range layouts {
		t.Run(c.name, func(t *testing.T) {
			a := c.asked
			a.Major, a.Node, a.Member = "17", "pg1", true
			if a.DataDir == "" {
				a.DataDir = d17
			}
			f := factsOf(c.mounts, c.data, c.state)
			f.Used, f.Kits = map[string]string{c.state: c.used}, map[string][]string{c.state: {c.kit}}
			l := FindLayout(a, f)
			if l.DataDir != c.want || l.StateDir != c.wantState {
				t.Fatalf("data in %s, state in %s", l.DataDir, l.StateDir)
			}
			warning, trouble, err := l.Check(a, f)
			message := ""
			if err != nil {
				message = err.Error()
			}
			checkMessage(t, "error", message, c.bad)
			checkMessage(t, "trouble", trouble, c.trouble)
			if (warning != "") != a.Ephemeral {
				t.Errorf("warning %q", warning)
			}
			choice := l.ChooseAdoption(a, f, c.adopt, c.member)
			checkMessage(t, "waits", choice.Waits, c.waits)
			adopts := ""
			if choice.Adopt != nil && choice.Adopt.Path != l.DataDir {
				adopts = choice.Adopt.Path
			}
			if adopts != c.adopts {
				t.Errorf("adopts %q, not %q", adopts, c.adopts)
			}
		})
	}
}

func checkMessage(t *testing.T, what, got, want string) {
	t.Helper()
	if (got == "") != (want == "") || !strings.Contains(got, want) {
		t.Errorf("%s: %q, want %q", what, got, want)
	}
}

// TestPlantedName: the postgres user can give a directory any name and record it in the state directory. Images'
// scripts get PGDATA as root, and some put it into a sed command.
func TestPlantedName(t *testing.T) {
	for name, good := range map[string]bool{
		"16/main": true, "pg_data-1.x": true, "x@;e id;#": false, "$(id)": false, "a b": false, "a\nb": false, "a'b": false, "*": false,
	} {
		for _, c := range []struct{ root, asked string }{{lib, d17}, {lib + "/my own", lib + "/my own/data"}} {
			path, state := c.root+"/"+name, c.root+"/pgquorum"
			a, f := Request{DataDir: c.asked, Major: "17"}, factsOf(newLine, "", "")
			f.Data, f.States, f.Used = []Data{{Path: path, Major: "17"}}, []string{state}, map[string]string{state: path}
			l := FindLayout(a, f)
			if _, _, err := l.Check(a, f); l.DataDir != path || (err == nil) != good {
				t.Errorf("a member takes %q: %v", l.DataDir, err)
			}
			for range 2 {
				if got, err := FindLayout(a, f).StandaloneDataDir(a, f); (got == path) != good || (err == nil) != good {
					t.Errorf("a single server takes %q for %q: %v", got, path, err)
				}
				f.Used = nil // it is found all the same
			}
		}
	}
}
