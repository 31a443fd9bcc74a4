// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"strings"
	"testing"
)

func TestChooseReplaced(t *testing.T) {
	const root, legacy = volumeRoot, legacyVolumeRoot
	for name, c := range map[string]struct{ major, mount, from, data, entry, adopts, waits string }{
		"at the mount":            {major: "15", mount: legacy, from: legacy, data: legacy, adopts: legacy},
		"in a subdirectory":       {major: "15", mount: legacy, from: legacy + "/a", data: legacy + "/a " + legacy + "/b", adopts: legacy + "/a"},
		"the image's default":     {major: "18", mount: root, from: root, data: root + "/18/docker", adopts: root + "/18/docker"},
		"moved already":           {major: "18", mount: root, from: root, data: root + "/c/data", adopts: root + "/c/data"},
		"no data yet":             {major: "15", mount: legacy, from: legacy, entry: legacy + "/lost+found"},
		"other files":             {major: "15", mount: legacy, from: legacy, entry: legacy + "/base", waits: "is not empty"},
		"data elsewhere":          {major: "15", mount: legacy, from: legacy + "/b", data: legacy + "/a", waits: "correct the variable"},
		"the entrypoint's choice": {major: "15", mount: legacy, from: legacy, data: legacy + "/a", adopts: legacy + "/a"},
		"two below it":            {major: "15", mount: legacy, from: legacy, data: legacy + "/a " + legacy + "/b", waits: "correct the variable"},
		"the default of 17":       {major: "17", mount: legacy, from: "default", data: legacy, adopts: legacy},
		"the default of 18":       {major: "18", mount: root, from: "default", data: root + "/18/docker " + root + "/old", adopts: root + "/18/docker"},
		"another image's default": {major: "18", mount: root, from: "default", data: root + "/18/data", adopts: root + "/18/data"},
		"named by its version":    {major: "18", mount: root, from: root + "/*/data", data: root + "/17/data " + root + "/18/data", adopts: root + "/18/data"},
		"18, mounted as 17":       {major: "18", mount: legacy, from: "default"},
		"data in both places":     {major: "15", mount: legacy, from: legacy, data: legacy + " " + legacy + "/c/data", waits: "move one"},
		"an anonymous volume":     {major: "15", mount: root, from: root, waits: "is not on the volume"},
	} {
		a := Request{DataDir: c.mount + "/c/data", Major: c.major, Replaces: c.from, Member: true}
		f := Facts{Mounts: []Mount{{Point: root, Root: "/a"}, {Point: legacy, Root: "/b"}}, entries: map[string][]string{c.from: strings.Fields(c.entry)}}
		for path := range strings.FieldsSeq(c.data) {
			f.Data = append(f.Data, Data{Path: path, Major: c.major})
		}
		got, adopts := FindLayout(a, f).ChooseAdoption(a, f, false, false), ""
		if got.Adopt != nil {
			adopts = got.Adopt.Path
		}
		if adopts != c.adopts || !strings.Contains(got.Waits, c.waits) || (got.Waits == "") != (c.waits == "") {
			t.Errorf("%s: adopts %q, waits %q", name, adopts, got.Waits)
		}
	}
}
