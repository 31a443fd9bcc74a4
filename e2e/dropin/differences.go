// SPDX-License-Identifier: Apache-2.0

package dropin

import (
	"fmt"
	"strings"
)

// Difference is one between the official image and ours.
type Difference struct {
	What, Official, Ours, Why string // a row of docs/single-server.md

	Shows []Lines // empty: another test shows it
}

// Lines are those that a statement shows on one of the images only. Where several differences concern one statement, they are in the
// order of its lines.
type Lines struct {
	Says       string
	Diff       string
	From, UpTo int // the major versions of Postgres that have them; 0: no limit
}

// Differences lists every known difference.
var Differences = []Difference{
	{
		What:     "Process 1",
		Official: "Postgres",
		Ours:     "`pgquorum`, which hands signals on to Postgres. It stays root, unless the container starts as another user",
		Why:      "for the next three rows",
		Shows: []Lines{
			{Says: "what the image declares", Diff: `
-Entrypoint: ["docker-entrypoint.sh"]
+Entrypoint: ["pgquorum","run"]`},
			{Says: "every file, with its mode, owner and size", Diff: `
+-rwxr-xr-x 0:0 SIZE /usr/local/bin/pgquorum
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--1--2.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--1.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--2.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum.control`},
			{Says: "the processes of the container, with their users", Diff: "+pgquorum"},
		},
	},
	{
		What:     "A process is left alone and ends with an error, such as a health check that took too long",
		Official: "all sessions end, and the database recovers as after a crash",
		Ours:     "nothing happens",
		Why:      "Postgres as process 1 takes it for one of its own",
		Shows: []Lines{{Says: "an orphan that ends with code 3", Diff: `
-all sessions ended, and the database recovered
+nothing happened`}},
	},
	{
		What:     "`docker stop` during the first start",
		Official: "waits until Docker kills the container (code 137)",
		Ours:     "ends it at once (code 130)",
		Why:      "a shell as process 1 ignores the signal. With both images, remove the unfinished data before you start again",
		Shows: []Lines{{Says: "docker stop during the first start", Diff: `
-it ends with code 137
+it ends with code 130`}},
	},
	{
		What:     "A second container on the same volume",
		Official: "starts a second server, and they destroy the data",
		Ours:     "waits until the first has ended, for a minute at most (code 75), if the first one runs pgquorum too",
		Why:      "Postgres does not see a server in another container",
		Shows: []Lines{{Says: "a second container on the same volume", Diff: `
-` + ready + `
+is in use by another container; waiting`}},
	},
	{
		What:     "What the image declares",
		Official: "port 5432",
		Ours:     "also ports 7432 and 8008, and the user root, as whom Postgres never runs; and no health check, even if the base image has one",
		Why:      "these are for clusters. A single server listens on port 5432 only",
		Shows: []Lines{{Says: "what the image declares", Diff: `
-User: ""
+User: "root"
-Healthcheck: null
+Healthcheck: {"Test":["NONE"]}
+Port: 7432/tcp
+Port: 8008/tcp`}},
	},
	{
		What:     "A Dockerfile that sets `ENTRYPOINT` and no `CMD`",
		Official: "the container ends at once, with code 0 and no message",
		Ours:     "runs Postgres",
		Why:      "Docker forgets the `CMD` of the base image then",
		Shows: []Lines{{Says: "no command at all, as in a Dockerfile that sets ENTRYPOINT only", Diff: `
-it ends with code 0
+it ends with code 1 ...`}},
	},
	{
		What:     "From 18 on, a volume at `/var/lib/postgresql/data`, with or without data of the same major version",
		Official: "refuses to start",
		Ours:     "uses it",
		Why:      "the volume line of older images goes on working",
		Shows: []Lines{
			{Says: "data of this major version where older images have them", From: 18, Diff: `
-it ends with code 1 ...
+it serves
+it ends with code 0`},
			{Says: "a named volume at /var/lib/postgresql/data", From: 18, Diff: `
-it ends with code 1 ...
+it ends with code 0
+it serves
+public|kept|table|postgres`},
		},
	},
	{
		What:     "Up to 17, the data directory (`PGDATA`)",
		Official: "`/var/lib/postgresql/data`. With a volume at `/var/lib/postgresql`, the next container does not find the data",
		Ours:     "`/var/lib/postgresql/17/docker`, as from 18 on. A volume at either place works. With one at the old place, `$PGDATA` in `docker exec` still names the new one: set `PGDATA` if your scripts use it",
		Why:      "one volume holds the data and, in a cluster, what is beside them",
		Shows: []Lines{
			{Says: "what the image declares", UpTo: 17, Diff: `
-Env: PGDATA=/var/lib/postgresql/data
+Env: PGDATA=/var/lib/postgresql/ ...
+Volume: /var/lib/postgresql`},
			{Says: "owners and modes", UpTo: 17, Diff: `
+ ...`},
			{Says: "no capabilities", UpTo: 17, Diff: `
- ...
+ ...`},
			{Says: "a named volume at /var/lib/postgresql", UpTo: 17, Diff: `
-
+public|kept|table|postgres`},
		},
	},
	{
		What:     "Up to 17, `--user` with a number that has no name, on a new volume",
		Official: "refuses to start",
		Ours:     "works, as from 18 on",
		Why:      "it follows from the row above",
		Shows: []Lines{{Says: "a user without a name, on a new volume", UpTo: 17, Diff: `
-it ends with code 1 ...
+it serves`}},
	},
	{
		What:     "Data of another major version",
		Official: "refuses to start",
		Ours:     "refuses too, and names the data, the image that reads them, and the way to upgrade",
		Why:      "",
		Shows: []Lines{
			{Says: "a database in the layout of older images", From: 18, Diff: `
- ...
+pgquorum: error: there are data of Postgres 12 in /var/lib/postgresql/data: this image has Postgres ...`},
			{Says: "a database in the layout of older images", UpTo: 17, Diff: `
-it ends with code 2
+it ends with code 1
- ...
+pgquorum: error: there are data of Postgres 12 in /var/lib/postgresql/data: this image has Postgres ...`},
			{Says: "data of another major version", Diff: `
-
-PostgreSQL Database directory appears to contain a database; Skipping initialization ...
+pgquorum: error: there are data of Postgres 12 in $PGDATA: this image has Postgres ...`},
		},
	},
}

// Table is what docs/single-server.md has of the differences.
func Table() string {
	var b strings.Builder
	b.WriteString("| | official image | pgquorum | why |\n|---|---|---|---|\n")
	for _, d := range Differences {
		fmt.Fprintf(&b, "| %s | %s | %s | %s |\n", d.What, d.Official, d.Ours, d.Why)
	}
	return b.String()
}
