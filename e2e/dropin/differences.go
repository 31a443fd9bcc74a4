// SPDX-License-Identifier: Apache-2.0

package dropin

import (
	"fmt"
	"strings"
)

// Difference is one between the official image and ours.
type Difference struct {
	What, Official, Ours, Why string // a row of docs/reference/single-server.md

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
		What:     "PID 1",
		Official: "PostgreSQL",
		Ours:     "`pgquorum`, which forwards signals to PostgreSQL. It stays root unless the container starts as another user",
		Why:      "enables the next three rows",
		Shows: []Lines{
			{Says: "what the image declares", Diff: `
-Entrypoint: ["docker-entrypoint.sh"]
+Entrypoint: ["pgquorum","run"]`},
			{Says: "every file, with its mode, owner and size", Diff: `
+-rwxr-xr-x 0:0 SIZE /usr/local/bin/pgquorum
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--1--2.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--1--3.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--1--4.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--1--5.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--1.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--2--3.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--2--4.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--2--5.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--2.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--3--4.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--3--5.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--3.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--4--5.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--4.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum--5.sql
+-rw-r--r-- 0:0 SIZE SHARE/extension/pgquorum.control`},
			{Says: "the processes of the container, with their users", Diff: "+pgquorum"},
		},
	},
	{
		What:     "An orphaned process, such as a timed-out health check, exits with an error",
		Official: "all sessions are terminated, and crash recovery runs",
		Ours:     "no effect",
		Why:      "as PID 1, PostgreSQL mistakes it for a crashed backend",
		Shows: []Lines{{Says: "an orphan that ends with code 3", Diff: `
-all sessions ended, and the database recovered
+nothing happened`}},
	},
	{
		What:     "`docker stop` during initialization",
		Official: "waits until Docker kills the container (code 137)",
		Ours:     "exits immediately (code 130)",
		Why:      "a shell as PID 1 ignores the signal. With either image, remove the incomplete data before restarting",
		Shows: []Lines{{Says: "docker stop during the first start", Diff: `
-it ends with code 137
+it ends with code 130`}},
	},
	{
		What:     "A second container on the same volume",
		Official: "starts a second server, which corrupts the data",
		Ours:     "waits up to a minute for the first to exit (then code 75), if that also runs pgquorum",
		Why:      "PostgreSQL cannot detect a server in another container",
		Shows: []Lines{{Says: "a second container on the same volume", Diff: `
-` + ready + `
+is in use by another container; waiting`}},
	},
	{
		What:     "Image metadata",
		Official: "port 5432",
		Ours:     "also ports 7432 and 8008; user root (PostgreSQL never runs as root); no health check, even if the base image has one",
		Why:      "needed for clusters. A single server listens only on port 5432",
		Shows: []Lines{{Says: "what the image declares", Diff: `
-User: ""
+User: "root"
-Healthcheck: null
+Healthcheck: {"Test":["NONE"]}
+Port: 7432/tcp
+Port: 8008/tcp`}},
	},
	{
		What:     "A Dockerfile that sets `ENTRYPOINT` but no `CMD`",
		Official: "exits silently with code 0",
		Ours:     "runs PostgreSQL",
		Why:      "Docker resets the base image's `CMD`",
		Shows: []Lines{{Says: "no command at all, as in a Dockerfile that sets ENTRYPOINT only", Diff: `
-it ends with code 0
+it ends with code 1 ...`}},
	},
	{
		What:     "18 and later: a volume at `/var/lib/postgresql/data`, empty or with data of the same major version",
		Official: "refuses to start",
		Ours:     "uses it",
		Why:      "existing volume mounts keep working",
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
		What:     "17 and earlier: `PGDATA`",
		Official: "`/var/lib/postgresql/data`. With a volume at `/var/lib/postgresql`, the next container does not find the data",
		Ours:     "`/var/lib/postgresql/17/docker`; either mount point works. With the old one, `$PGDATA` in `docker exec` still names the new path, so set it if scripts use it",
		Why:      "one volume holds both the data and the cluster state",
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
		What:     "17 and earlier: `--user` with a UID that has no name, on a new volume",
		Official: "refuses to start",
		Ours:     "works, as in 18",
		Why:      "follows from the previous row",
		Shows: []Lines{{Says: "a user without a name, on a new volume", UpTo: 17, Diff: `
-it ends with code 1 ...
+it serves`}},
	},
	{
		What:     "Data of another major version",
		Official: "refuses to start",
		Ours:     "also refuses, and names the directory, the matching image and the upgrade procedure",
		Why:      "",
		Shows: []Lines{
			{Says: "a database in the layout of older images", From: 18, Diff: `
- ...
+pgquorum: error: there is data of Postgres 12 in /var/lib/postgresql/data: this image has Postgres ...`},
			{Says: "a database in the layout of older images", UpTo: 17, Diff: `
-it ends with code 2
+it ends with code 1
- ...
+pgquorum: error: there is data of Postgres 12 in /var/lib/postgresql/data: this image has Postgres ...`},
			{Says: "data of another major version", Diff: `
-
-PostgreSQL Database directory appears to contain a database; Skipping initialization ...
+pgquorum: error: there is data of Postgres 12 in $PGDATA: this image has Postgres ...`},
		},
	},
}

// Table is what docs/reference/single-server.md has of the differences.
func Table() string {
	var b strings.Builder
	b.WriteString("| Case | Official image | pgquorum | Reason |\n|---|---|---|---|\n")
	for _, d := range Differences {
		fmt.Fprintf(&b, "| %s | %s | %s | %s |\n", d.What, d.Official, d.Ours, d.Why)
	}
	return b.String()
}
