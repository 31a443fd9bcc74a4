// SPDX-License-Identifier: Apache-2.0

package drift

import (
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// started is the project from which the container of inspected was created, in the form of Compose 2.26.
const (
	started = `{"name": "shop", "networks": {"default": {"name": "shop_default"}}, "volumes": {"data": {"name": "shop_data"}}, "services": {"db": {
	"image": "postgres:18.1", "shm_size": "268435456", "networks": {"default": null},
	"environment": {"PGQUORUM_PEERS": "db1,db2,db3", "PGQUORUM_NOTIFY": "https://a/$$1", "PGQUORUM_DRAIN": null, "PGQUORUM_GATEWAY_WAIT": "10s", "TZ": "UTC"},
	"extra_hosts": ["mail=10.0.1.1", "db2=10.0.0.2", "db3=fd00::3"],
	"volumes": [{"type": "volume", "source": "data", "target": "/data"}, {"type": "bind", "source": "/$$/pgquorum-1", "target": "/usr/local/bin/pgquorum"}]}}}`
	inspected = `[{"Image": "sha256:1", "HostConfig": {"ExtraHosts": ["db3:fd00::3", "mail:10.0.1.1", "db2:10.0.0.2"]},
	"Config": {"Image": "postgres:18.1", "Env": ["PGQUORUM_PEERS=db1,db2,db3", "PGQUORUM_NOTIFY=https://a/$1", "PGQUORUM_DRAIN", "PGQUORUM_GATEWAY_WAIT=10s",
		"TZ=UTC", "PG_MAJOR=18", "PGQUORUM_PRESTART=true"]},
	"Mounts": [{"Name": "shop_data", "Destination": "/data"}, {"Source": "/$/pgquorum-1", "Destination": "/usr/local/bin/pgquorum"}],
	"NetworkSettings": {"Networks": {"shop_default": {"IPAddress": "172.18.0.2"}}}},
	{"Id": "sha256:1", "Config": {"Env": ["PG_MAJOR=18", "PGQUORUM_PRESTART=true"]}}]`
)

const restart = "restart"

// verdict is the script's find_drift, with equality in the place of Compose's hash. Each pair of edits applies to the input.
func verdict(t *testing.T, args, edits []string) string {
	t.Helper()
	project, facts := started, inspected
	for edit := range slices.Chunk(edits, 2) {
		if !strings.Contains(project+facts, edit[0]) {
			t.Fatalf("the input lacks %s", edit[0])
		}
		if strings.Contains(project, edit[0]) {
			project = strings.Replace(project, edit[0], edit[1], 1)
		} else {
			facts = strings.Replace(facts, edit[0], edit[1], 1)
		}
	}
	var out strings.Builder
	if Run(append([]string{"-service", "db"}, args...), "0.6.0-dev+1a2b3c4", strings.NewReader(project+facts), &out) != nil {
		return restart
	}
	comment, undone, _ := strings.Cut(out.String(), "\n")
	var got, want any
	if err := cmp.Or(json.Unmarshal([]byte(undone), &got), json.Unmarshal([]byte(started), &want)); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got, want) {
		return restart
	}
	return strings.TrimLeft(comment, "# ")
}

func gateway(release, newClient string) []string {
	return []string{"-spread", "-gateway", "-release", release, "-old-client", "pg_dump (PostgreSQL) 18.1 (Debian 18.1-1)", "-new-client", newClient}
}

var newImage = []string{`"Id": "sha256:1"`, `"Id": "sha256:2"`}

func TestChanges(t *testing.T) {
	added := func(variable string) []string { return []string{`"TZ": `, `"` + variable + `": "x", "TZ": `} }
	for name, c := range map[string]struct {
		edits         []string
		node, gateway string
	}{
		"nothing":                       {nil, "", ""},
		"a node's variable is changed":  {[]string{"https://a/$$1", "https://b"}, restart, "variables"},
		"it is added":                   {added("PGQUORUM_TUNE"), restart, "variables"},
		"it is removed":                 {[]string{`"PGQUORUM_NOTIFY": "https://a/$$1", `, ""}, restart, "variables"},
		"it gets its first value":       {[]string{`"PGQUORUM_DRAIN": null`, `"PGQUORUM_DRAIN": ""`}, restart, "variables"},
		"a gateway's variable":          {[]string{`"10s"`, `"20s"`}, restart, restart},
		"its file":                      {added("PGQUORUM_GATEWAY_KEY_FILE"), restart, restart},
		"the nodes' secret":             {added("PGQUORUM_SECRET"), restart, restart},
		"its certificate":               {added("PGQUORUM_GATEWAY_TLS_CERT_FILE"), restart, restart},
		"the names in the nodes' one":   {added("PGQUORUM_CERT_NAMES"), restart, restart},
		"the key for pgquorum dump":     {added("PGQUORUM_BACKUP_KEY"), restart, restart},
		"a variable of the user's":      {added("POSTGRES_USER"), restart, restart},
		"a new image of the same name":  {newImage, restart, "image"},
		"an image of another name":      {append([]string{"postgres:18.1", "postgres:18.2"}, newImage...), restart, "image"},
		"a new program":                 {[]string{"/$$/pgquorum-1", "/$$/pgquorum-2"}, restart, "program"},
		"a replaced machine":            {[]string{"db3=fd00::3", "db3=fd00::4"}, "addresses", "addresses"},
		"a further machine":             {[]string{"db1,db2,db3", "db1,db2,db3,db4", `"db2=`, `"db4=10.0.0.4", "db2=`}, "addresses", "addresses"},
		"a removed machine":             {[]string{"db1,db2,db3", "db1,db2", `, "db3=fd00::3"`, ""}, "addresses", "addresses"},
		"a host of the user's":          {[]string{"mail=10.0.1.1", "mail=10.0.1.2"}, restart, restart},
		"a machine and another key":     {[]string{"db3=fd00::3", "db3=fd00::4", "268435456", "1"}, restart, restart},
		"a machine and a volume's name": {[]string{"db3=fd00::3", "db3=fd00::4", "shop_data", "other"}, restart, restart},
		"a machine and a network's":     {[]string{"db3=fd00::3", "db3=fd00::4", "shop_default", "other"}, restart, restart},
	} {
		if got := verdict(t, []string{"-spread"}, c.edits); got != c.node {
			t.Errorf("%s: the node gets %q, want %q", name, got, c.node)
		}
		if got := verdict(t, gateway("pgquorum 0.5.0", "pg_dump (PostgreSQL) 18.2"), c.edits); got != c.gateway {
			t.Errorf("%s: the gateway gets %q, want %q", name, got, c.gateway)
		}
	}
	if got := verdict(t, nil, []string{"db3=fd00::3", "db3=fd00::4"}); got != restart {
		t.Errorf("an address in the user's own file gets %q", got)
	}
}

func TestVersions(t *testing.T) {
	for _, c := range []struct{ release, newClient, want string }{
		{"pgquorum 0.6.0-dev+9999999", "pg_dump (PostgreSQL) 18.10", "image"},
		{"pgquorum 0.5.12", "pg_dump (PostgreSQL) 18.0", "image"},
		{"pgquorum 0.5.0", "pg_dump (PostgreSQL) 19beta1", restart},
		{"pgquorum 0.5.0", "", restart},
		{"pgquorum 0.4.0", "pg_dump (PostgreSQL) 18.1", restart},
		{"pgquorum 0.10.0", "pg_dump (PostgreSQL) 18.1", restart},
		{"", "pg_dump (PostgreSQL) 18.1", restart},
	} {
		if got := verdict(t, gateway(c.release, c.newClient), newImage); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
	if slices.Compare(numbers(oldestRelease, 3), numbers(cluster.OldestPeer, 3)) < 0 {
		t.Errorf("a gateway of %s would go on, although the nodes refuse it", oldestRelease)
	}
}

func TestBadInput(t *testing.T) {
	for _, input := range []string{"", started, started + "[]", started + `[{"Image": "sha256:1"}]`, `{"services": {}}` + inspected, "null" + inspected} {
		var out strings.Builder
		if Run([]string{"-service", "db"}, "0.5.0", strings.NewReader(input), &out) == nil || out.Len() > 0 {
			t.Errorf("%q is accepted", input)
		}
	}
}
