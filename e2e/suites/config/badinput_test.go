// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package config

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

const secretText = `  generate one with
    openssl rand -hex 32
  or
    head -c 32 /dev/urandom | base64
  and give the same to every node (PGQUORUM_SECRET, or PGQUORUM_SECRET_FILE with the name of a file)
`

const volumeText = `: this node would forget its votes and its data
  mount a named volume, or a directory of the host, at /var/lib/postgresql
  or, for a test only, set PGQUORUM_ALLOW_EPHEMERAL=1
`

// TestBadSettings: all configuration errors are reported at once, with exit code 78.
func TestBadSettings(t *testing.T) {
	tests := []struct {
		name  string
		flags []string
		args  []string
		want  string // all of stderr, after any versionLine
	}{
		{"missing secret", harness.MemberFlags("pg1", "pg1,pg2,pg3", "-e", "PGQUORUM_SECRET="), nil,
			"error: PGQUORUM_SECRET: is missing; the nodes need it to authenticate each other\n" + secretText},
		{"weak secret", harness.MemberFlags("pg1", "pg1,pg2,pg3", "-e", "PGQUORUM_SECRET="+strings.Repeat("correct-horse-17", 2)), nil,
			"error: PGQUORUM_SECRET=\"***\": is too easy to guess: its second half repeats the first\n" + secretText},
		{"short secret", harness.MemberFlags("pg1", "pg1,pg2,pg3", "-e", "PGQUORUM_SECRET=short"), nil,
			"error: PGQUORUM_SECRET=\"***\": is too short: 5 characters, at least 32 are needed\n" + secretText},
		{"own name not in peers", harness.MemberFlags("pg9", "pg1,pg2,pg3"), nil,
			"error: PGQUORUM_NODE: is not set, and the hostname pg9 is not in PGQUORUM_PEERS (pg1, pg2, pg3)\n" +
				"  set hostname: (docker run --hostname) or PGQUORUM_NODE to this node's name in the list, or add it\n"},
		{"duplicate peers", harness.MemberFlags("pg1", "pg1,pg2,pg1"), nil,
			"error: PGQUORUM_PEERS=\"pg1,pg2,pg1\": lists pg1 twice (pg1 and pg1)\n  name each node once\n"},
		{"gateway without a key", []string{"-e", "PGQUORUM_PEERS=pg1,pg2,pg3"}, []string{"pgquorum", "gateway"},
			"error: PGQUORUM_GATEWAY_KEY: is missing; the nodes need it to authenticate gateways\n  give it the value that the nodes have\n"},
		{"unknown variable", harness.MemberFlags("pg1", "pg1,pg2,pg3", "-e", "PGQUORUM_LEESE=3s"), nil,
			"error: PGQUORUM_LEESE: there is no such variable\n  did you mean PGQUORUM_LEASE?\n"},
		{"mistyped list", append(harness.MemberFlags("pg1", ""), "-e", "PGQUORUM_SECRET=", "-e", "PGQUORUM_PEER=pg1,pg2,pg3"), nil,
			"error: PGQUORUM_PEER: there is no such variable\n  did you mean PGQUORUM_PEERS?\n"},
		{"secret without a list", harness.MemberFlags("pg1", ""), nil,
			"error: PGQUORUM_PEERS: is not set, but PGQUORUM_SECRET is: without it each container would be a separate database\n" +
				"  list all members, the same on every node, for example PGQUORUM_PEERS=pg1,pg2,pg3; for a single server remove PGQUORUM_SECRET\n"},
		{"missing configuration file", harness.MemberFlags("pg1", "pg1,pg2,pg3"), []string{"-c", "config_file=/etc/postgresql/postgresql.conf"},
			"error: argument -c config_file=/etc/postgresql/postgresql.conf: /etc/postgresql/postgresql.conf cannot be read: no such file or directory\n" +
				"  mount it, or build it into the image; if the base image's entrypoint writes it at each start, have PGQUORUM_PRESTART do that" +
				" (docs/reference/images.md), because a member of a cluster does not run that entrypoint\n"},
		{"failing command before the start", harness.MemberFlags("pg1", "pg1,pg2,pg3", "-e", "PGQUORUM_PRESTART=echo no storage type >&2; exit 3", "-v", harness.NewVolume(t)+":/var/lib/postgresql"), nil,
			"no storage type\nerror: PGQUORUM_PRESTART=\"echo no storage type >&2; exit 3\": exit code 3\n" +
				"  this command has to succeed before Postgres starts; see its output above\n"},
		{"no address", harness.MemberFlags("pg1", "pg1,pg2,pg3", "-e", "PGQUORUM_HBA_REPLICATION=10.0.0.0/33"), nil,
			"error: PGQUORUM_HBA_REPLICATION=\"10.0.0.0/33\": has 10.0.0.0/33, which is not an address\n  for example 192.0.2.7 or 192.0.2.0/24\n"},
		{"no host", harness.MemberFlags("pg1", "pg1,pg2,pg3", "-e", "PGQUORUM_CERT_NAMES=db:5432"), nil,
			"error: PGQUORUM_CERT_NAMES=\"db:5432\": has db:5432, which is neither a host name nor an address\n  for example db,db.example.com\n"},
		{"managed setting", harness.MemberFlags("pg1", "pg1,pg2,pg3"), []string{"-c", "synchronous_standby_names=pg2"},
			"error: argument -c synchronous_standby_names=pg2: synchronous_standby_names is managed by pgquorum: " +
				"the cluster chooses the synchronous standbys\n" +
				"  remove it; PGQUORUM_DURABILITY sets the durability of commits\n"},
		{"several at once", harness.MemberFlags("pg1", "pg1,pg2,pg1", "-e", "PGQUORUM_SECRET=short", "-e", "PGQUORUM_LEESE=3s"), []string{"-c", "fsync=off"},
			"error: PGQUORUM_LEESE: there is no such variable\n  did you mean PGQUORUM_LEASE?\n" +
				"error: PGQUORUM_SECRET=\"***\": is too short: 5 characters, at least 32 are needed\n" + secretText +
				"error: PGQUORUM_PEERS=\"pg1,pg2,pg1\": lists pg1 twice (pg1 and pg1)\n  name each node once\n" +
				"error: argument -c fsync=off: fsync is managed by pgquorum: replication and failover do not work with this value\n" +
				"  remove it (also -F)\n"},
		{"state on no volume", harness.MemberFlags("pg1", "pg1,pg2,pg3", "-e", "PGQUORUM_ALLOW_EPHEMERAL=", "--tmpfs", "/var/lib/postgresql"), nil,
			"error: the container cannot be a cluster member: state directory /var/lib/postgresql/pgquorum is on a tmpfs (mounted at " +
				"/var/lib/postgresql), which is lost with the container" + volumeText},
		{"a volume without a name", harness.MemberFlags("pg1", "pg1,pg2,pg3", "-e", "PGQUORUM_ALLOW_EPHEMERAL="), nil,
			"error: the container cannot be a cluster member: state directory /var/lib/postgresql/pgquorum is on an anonymous volume (mounted at " +
				"/var/lib/postgresql), which the next container does not get" + volumeText},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			res := harness.RunContainer(t, tt.flags, tt.args...)
			if res.Code != 78 || versionLine.ReplaceAllString(res.Stderr, "") != tt.want || res.Stdout != "" {
				t.Fatalf("code %d, stdout %q, stderr\n%s\nwant code 78 and\n%s", res.Code, res.Stdout, res.Stderr, tt.want)
			}
		})
	}
}

// TestForeignData: another cluster's data directory is left untouched. The node stays up to report why, and Postgres
// stays down.
func TestForeignData(t *testing.T) {
	v := harness.NewVolume(t)
	c := harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Flags: harness.MemberFlags("pg1", "pg1", "-v", v+":/var/lib/postgresql")})
	ctx := harness.Deadline(t, harness.HangTimeout)
	if err := docker.Wait(ctx, "a cluster of one", func(ctx context.Context) error {
		if res, err := c.Exec(ctx, "pgquorum", "status"); err != nil || res.Code != 0 {
			return fmt.Errorf("status exits with code %d: %s, %w", res.Code, res.Stdout+res.Stderr, err)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Stop(ctx, 20*time.Second); err != nil {
		t.Fatal(err)
	}
	res := harness.RunContainer(t, []string{"-u", "postgres", "-v", v + ":/var/lib/postgresql", "--entrypoint", "bash"}, "-c",
		`mv $PGDATA $PGDATA.kept && initdb -D $PGDATA >/dev/null 2>&1 && pg_controldata | grep "system identifier"`)
	if res.Code != 0 {
		t.Fatalf("exchange the data: %+v", res)
	}
	if err := c.Restart(ctx); err != nil {
		t.Fatal(err)
	}
	const want = "PGDATA belongs to another Postgres cluster (system identifier differs); it is left as it is: " +
		"move this volume aside, or take it to its own cluster"
	harness.WaitLog(t, c, `reason="`+want+`"`, 1)
	if err := docker.Wait(ctx, "the status to report it", func(ctx context.Context) error {
		res, err := c.Exec(ctx, "pgquorum", "status")
		if err == nil && res.Code != 2 {
			err = fmt.Errorf("status exits with code %d, not with 2", res.Code)
		}
		if err != nil {
			return err
		}
		return harness.ContainsAll(strings.Join(strings.Fields(res.Stdout), " "), []string{"pg1: TROUBLE: " + want, "pg1 none down"})
	}); err != nil {
		t.Fatal(err)
	}
	after, err := c.Exec(ctx, "bash", "-c", `pg_controldata | grep "system identifier"; pgrep -x postgres`)
	if err != nil || after.Stdout != res.Stdout {
		t.Fatalf("the foreign data was touched, or Postgres runs on it: %q before, %q after, %v", res.Stdout, after.Stdout, err)
	}
}

// versionLine begins the log of a node whose variables are valid.
var versionLine = regexp.MustCompile(`^.* INF starting pgquorum version=.*\n`)
