// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package habits

import (
	"cmp"
	"encoding/json"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// family is an image, and what its users write into their compose files.
type family struct {
	name        string
	build       string       // prints the name of a stand-in
	official    harness.Base // if there is no build
	published   string       // the name by which init knows it
	mount       string       // default: that of the official image
	superuser   string       // default: shop
	environment []string
	configDir   string // default: PGDATA
	// otherUser is the value of user: for a start without root. It is empty if the image never starts as root.
	otherUser string
	// getsEntrypoint: init has to write entrypoint:, with which Compose drops the image's CMD. So a release's command has
	// to be in the compose file.
	getsEntrypoint bool
	// isWrapped: the program starts only after the image's script has given up root, so it cannot take the backups back.
	isWrapped      bool
	runsOnlyServer bool   // its entrypoint passes every argument to postgres
	initialize     string // creates the database, if the image does not
	pasted         bool   // the swap is a file from init --print, which then stands for the override
}

const (
	mountOf17   = "/var/lib/postgresql/data"
	mountOf18   = "/var/lib/postgresql"
	unnamedUser = "1234:1234" // has no name in any image
	standIn     = "images/families/build "
)

var shopDatabase = []string{"POSTGRES_DB: shop"}

func official(base harness.Base) family {
	_, tag, _ := strings.CutLast(string(base), ":")
	f := family{name: "postgres-" + tag, official: base, published: "library/postgres:" + tag, environment: shopDatabase, otherUser: unnamedUser}
	if base.Major() < "18" {
		f.mount = mountOf17
	}
	return f
}

var families = []family{
	official("postgres:17"),
	official("postgres:18"),
	{name: "postgis", build: standIn + "packages", published: "postgis/postgis:18-3.6", environment: shopDatabase, otherUser: unnamedUser},
	{name: "paradedb", build: "images/paradedb/build 0.27.1", published: "paradedb/paradedb:0.27.1-pg18", environment: shopDatabase, otherUser: unnamedUser},
	{name: "timescaledb", build: standIn + "timescaledb", published: "timescale/timescaledb:2-pg18", environment: shopDatabase, otherUser: unnamedUser},
	{
		name: "timescaledb-ha", build: standIn + "timescaledb-ha", published: "timescale/timescaledb-ha:pg18", environment: shopDatabase,
		mount: "/home/postgres/pgdata/data", getsEntrypoint: true,
	},
	{name: "immich", build: standIn + "immich", published: "immich-app/postgres:18-vectors", environment: shopDatabase, otherUser: unnamedUser, isWrapped: true},
	{
		name: "supabase", build: standIn + "supabase", published: "supabase/postgres:18.1", mount: mountOf17, superuser: "supabase_admin",
		configDir: "/etc/postgresql", otherUser: "postgres", // its peer rule needs that name
	},
	{name: "hardened", build: standIn + "hardened", published: "dhi.io/postgres:18", getsEntrypoint: true, runsOnlyServer: true},
	{
		name: "cloudnative-pg", build: standIn + "bare", published: "cloudnative-pg/postgresql:18", getsEntrypoint: true,
		environment: []string{"PGDATA: " + mountOf18 + "/pgdata"},
		initialize: `docker compose run --rm -T db bash -c 'initdb -U shop --pwfile <(echo secret) &&
			echo host all all all scram-sha-256 >>$PGDATA/pg_hba.conf'`,
	},
}

// image is a family's image on this machine.
type image struct {
	family
	base    string
	command []string
	owner   string // the numeric user and group of postgres
}

func (f family) image(t *testing.T) image {
	f.mount = cmp.Or(f.mount, mountOf18)
	f.superuser, f.configDir = cmp.Or(f.superuser, "shop"), cmp.Or(f.configDir, "$PGDATA")
	i := image{family: f, base: cmp.Or(f.official, "postgres:18").Image(t)}
	if f.build != "" {
		i.base = harness.BashIn(t, ".", nil, f.build)
	}
	command, owner, _ := strings.Cut(harness.BashIn(t, ".", []string{"BASE=" + i.base}, `docker image inspect -f '{{json .Config.Cmd}}' $BASE
		docker run --rm --network none --entrypoint sh $BASE -c 'echo $(id -u postgres):$(id -g postgres)'`), "\n")
	err := json.Unmarshal([]byte(command), &i.command)
	if err != nil {
		t.Fatal(err)
	}
	if len(i.command) == 0 && !f.runsOnlyServer {
		i.command = []string{"postgres"}
	}
	i.owner = owner
	return i
}
