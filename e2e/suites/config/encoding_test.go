// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package config

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const savedKey = "b7e40c19d5a2f8637c0e9b41a6d3f52e8810c47d92fa6b35"

// shippedSecurityFlags are those of a node in compose/docker-compose.yml.
var shippedSecurityFlags = strings.Fields("--cap-drop ALL --cap-add CHOWN --cap-add DAC_READ_SEARCH --cap-add FOWNER --cap-add SETGID --cap-add SETUID " +
	"--security-opt no-new-privileges --read-only --tmpfs /tmp --tmpfs /run")

// dockerRunCluster is a cluster that is started with docker run, and not from the compose file.
type dockerRunCluster struct {
	t       *testing.T
	network string
	nodes   map[string]docker.Container // by host name
}

func newDockerRunCluster(t *testing.T) *dockerRunCluster {
	t.Helper()
	h := &dockerRunCluster{t: t, network: harness.UniqueName(t), nodes: map[string]docker.Container{}}
	if _, err := docker.Command(harness.Deadline(t, harness.HangTimeout), "network", "create", "--label", harness.OwnLabel, h.network); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _, err := docker.Command(context.Background(), "network", "rm", h.network); err != nil {
			t.Errorf("clean up: %v", err)
		}
	})
	return h
}

// run starts a container with env and files exactly as given. Each file is named for its variable.
func (h *dockerRunCluster) run(host string, o docker.Options, files map[string]string) docker.Container {
	h.t.Helper()
	o.Flags = slices.Concat(shippedSecurityFlags, []string{"--network", h.network, "--network-alias", host, "-h", host}, o.Flags)
	dir := h.t.TempDir()
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			h.t.Fatal(err)
		}
		o.Flags = append(o.Flags, "-v", filepath.Join(dir, name)+":/run/secrets/"+name+":ro", "-e", name+"=/run/secrets/"+name)
	}
	return harness.StartContainer(h.t, o)
}

// AwaitRedundancy waits until every node reports that all stream from one primary.
func (h *dockerRunCluster) waitRedundant() (s stack.Status) {
	h.t.Helper()
	ctx, cancel := context.WithCancelCause(harness.Deadline(h.t, harness.HangTimeout))
	defer cancel(nil)
	if err := docker.Wait(ctx, "the cluster to be redundant", func(ctx context.Context) (err error) {
		for host, c := range h.nodes {
			if state, err := c.State(ctx); err == nil && !state.Running {
				cancel(fmt.Errorf("%s exited with code %d", host, state.ExitCode))
			}
			if s, err = stack.QueryStatus(ctx, host, c); err == nil {
				err = s.CheckRedundant(len(h.nodes))
			}
			if err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		h.t.Fatal(err)
	}
	return s
}

// WaitOutput waits until a command in a container succeeds and prints want.
func (h *dockerRunCluster) waitOutput(c docker.Container, want string, command ...string) {
	h.t.Helper()
	if err := docker.Wait(harness.Deadline(h.t, harness.HangTimeout), fmt.Sprintf("%q to report %q", command, want), func(ctx context.Context) error {
		res, err := c.Exec(ctx, command...)
		if err == nil && (res.Code != 0 || !strings.Contains(res.Stdout, want)) {
			err = fmt.Errorf("%+v", res)
		}
		return err
	}); err != nil {
		h.t.Fatal(err)
	}
}

// hostDirectory returns the mount of an empty directory with the given owner and mode, which Docker preserves.
func hostDirectory(t *testing.T, owner, mode string) string {
	t.Helper()
	mount := harness.NewVolume(t) + ":/var/lib/postgresql:nocopy"
	if _, err := docker.Command(harness.Deadline(t, harness.HangTimeout), "run", "--rm", "-v", mount, "--entrypoint", "sh", harness.Image(), "-c",
		"cd /var/lib/postgresql && chown "+owner+" . && chmod "+mode+" ."); err != nil {
		t.Fatal(err)
	}
	return mount
}

// TestSettingsAsSaved: each node's settings have different quoting, encoding or line endings. Each also has an unusual
// host name, and a directory owned by another user.
func TestSettingsAsSaved(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	const peers = "Shop_PG_1,db.site1,db.2nd_site"
	utf16 := func(ascii string) string { return "\xff\xfe" + strings.Join(strings.Split(ascii, ""), "\x00") + "\x00" }
	h := newDockerRunCluster(t)
	nodes := []struct {
		host, owner, mode, then string // then: the owner and the mode afterwards
		env                     []string
		files                   map[string]string
	}{
		{
			"Shop_PG_1", "1000:1000", "755", "1000 755",
			[]string{`PGQUORUM_PEERS="` + peers + `"`, `PGQUORUM_SECRET="` + harness.ASecret + `"`, "PGQUORUM_GATEWAY_KEY=" + savedKey + " ", "PGQUORUM_DURABILITY=QUORUM", `POSTGRES_DB="shop"`}, nil,
		},
		{
			"db.site1", "0:0", "700", "postgres 700",
			[]string{"PGQUORUM_PEERS=" + peers + "\r", "PGQUORUM_BACKUP_KEEP=${PGQUORUM_BACKUP_KEEP:-}", "POSTGRES_DB=shop\r"},
			map[string]string{"PGQUORUM_SECRET_FILE": utf16(harness.ASecret + "\r\n"), "PGQUORUM_GATEWAY_KEY_FILE": "\ufeff" + savedKey + "\r\n"},
		},
		{
			"db.2nd_site", "1000:1000", "555", "1000 555",
			[]string{"PGQUORUM_PEERS=" + peers, "PGQUORUM_SECRET=" + harness.ASecret, "PGQUORUM_GATEWAY_KEY=" + savedKey, "POSTGRES_DB=shop"}, nil,
		},
	}
	for _, n := range nodes {
		h.nodes[n.host] = h.run(n.host, docker.Options{
			Env: append(n.env, `POSTGRES_PASSWORD="pw"`), Flags: []string{"-v", hostDirectory(t, n.owner, n.mode)},
			Args: []string{"-c", "max_wal_senders=1", "-c", "max_replication_slots=1"}, // too few for two standbys
		}, n.files)
	}
	db := h.run("db", docker.Options{
		Env: []string{"PGQUORUM_PEERS=" + peers, "PGQUORUM_GATEWAY_KEY='" + savedKey + "'"}, Flags: []string{"--tmpfs", "/var/lib/postgresql"},
		Args: []string{"pgquorum", "gateway"},
	}, nil)
	next := "Shop_PG_1"
	if h.waitRedundant().Primary == "shop-pg-1" {
		next = "db-site1"
	}
	h.waitOutput(h.nodes["db.site1"], "", "pgquorum", "switchover", next)
	h.waitOutput(db, "routed to "+strings.ToLower(strings.ReplaceAll(next, "_", "-")), "pgquorum", "health", "--ready")
	h.waitOutput(db, "CREATE TABLE", "env", `PGPASSWORD="pw"`, "psql", "-h", "db", "-U", "postgres", "shop", "-c", "create table if not exists t ()")
	for _, n := range nodes {
		h.waitOutput(h.nodes[n.host], "shop", "env", `PGPASSWORD="pw"`, "pgquorum", "psql", "-Atc", "select current_database()")
		h.waitOutput(h.nodes[n.host], n.then, "sh", "-c",
			`stat -c "%u %a" /var/lib/postgresql | sed "s/^$(id -u postgres) /postgres /"`)
	}
}

// TestSavedSecretsUpdate: a cluster of 0.4.0 whose secrets have a carriage return or quotes gets a rolling update, one
// node with an empty volume, with gateways of both versions. Finally a node with the cleaned secrets joins too.
func TestSavedSecretsUpdate(t *testing.T) {
	needs.Declare(t, needs.Long)
	old, h := harness.ReleasedImage(t, release.V040), newDockerRunCluster(t)
	const peers = "PGQUORUM_PEERS=pg1,pg2,pg3"
	secret, key := "\ufeff"+harness.ASecret+"\r\n", `"`+savedKey+`"`
	volumes := map[string]string{"pg1": harness.NewVolume(t), "pg2": harness.NewVolume(t), "pg3": harness.NewVolume(t)}
	run := func(host, image string) {
		if c, runs := h.nodes[host]; runs {
			if _, err := c.Stop(harness.Deadline(t, harness.HangTimeout), time.Minute); err != nil {
				t.Fatal(err)
			}
		}
		h.nodes[host] = h.run(host, docker.Options{
			Image: image, Env: []string{peers, "PGQUORUM_GATEWAY_KEY=" + key, "PGQUORUM_GATEWAY_PORT=6432", "POSTGRES_PASSWORD=pw"},
			Flags: []string{"-v", volumes[host] + ":/var/lib/postgresql"},
		}, map[string]string{"PGQUORUM_SECRET_FILE": secret})
	}
	for host := range volumes {
		run(host, old)
	}
	for host, image := range map[string]string{"old": old, "new": harness.Image()} {
		h.run(host, docker.Options{
			Image: image, Env: []string{peers, "PGQUORUM_GATEWAY_KEY=" + key}, Flags: []string{"--tmpfs", "/var/lib/postgresql"}, Args: []string{"pgquorum", "gateway"},
		}, nil)
	}
	serves := func() {
		h.waitRedundant()
		for _, to := range []string{"host=old", "host=new", "host=pg1 port=6432"} {
			h.waitOutput(h.nodes["pg2"], "t", "psql", to+" user=postgres password=pw", "-Atc", "select not pg_is_in_recovery()")
		}
	}
	serves()
	volumes["pg1"] = harness.NewVolume(t)
	for _, host := range []string{"pg1", "pg2", "pg3"} {
		run(host, harness.Image())
		serves()
	}
	secret = harness.ASecret
	run("pg2", harness.Image())
	serves()
}
