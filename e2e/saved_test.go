// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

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
	"github.com/pgquorum/pgquorum/e2e/stack"
)

const savedKey = "b7e40c19d5a2f8637c0e9b41a6d3f52e8810c47d92fa6b35"

// shippedRights are those of a node in compose/docker-compose.yml.
var shippedRights = strings.Fields("--cap-drop ALL --cap-add CHOWN --cap-add DAC_READ_SEARCH --cap-add FOWNER --cap-add SETGID --cap-add SETUID " +
	"--security-opt no-new-privileges --read-only --tmpfs /tmp --tmpfs /run")

// byHand is a cluster that is started with docker run, and not from the compose file.
type byHand struct {
	t       *testing.T
	network string
	nodes   map[string]docker.Container // by host name
}

func newByHand(t *testing.T) *byHand {
	t.Helper()
	h := &byHand{t: t, network: unique(t), nodes: map[string]docker.Container{}}
	if _, err := docker.Command(deadline(t, time.Minute), "network", "create", "--label", ownLabel, h.network); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _, err := docker.Command(context.Background(), "network", "rm", h.network); err != nil {
			t.Errorf("clean up: %v", err)
		}
	})
	return h
}

// run starts a container. env and files are byte for byte what it gets; a file's name is its variable.
func (h *byHand) run(host string, o docker.Options, files map[string]string) docker.Container {
	h.t.Helper()
	o.Flags = slices.Concat(shippedRights, []string{"--network", h.network, "--network-alias", host, "-h", host}, o.Flags)
	dir := h.t.TempDir()
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			h.t.Fatal(err)
		}
		o.Flags = append(o.Flags, "-v", filepath.Join(dir, name)+":/run/secrets/"+name+":ro", "-e", name+"=/run/secrets/"+name)
	}
	return start(h.t, o)
}

// whole waits until every node says that all stream from one primary.
func (h *byHand) whole() (s stack.Status) {
	h.t.Helper()
	ctx, cancel := context.WithCancelCause(deadline(h.t, 2*time.Minute))
	defer cancel(nil)
	if err := docker.Wait(ctx, "the cluster to be redundant", func(ctx context.Context) (err error) {
		for host, c := range h.nodes {
			if state, err := c.State(ctx); err == nil && !state.Running {
				cancel(fmt.Errorf("%s ended with code %d", host, state.ExitCode))
			}
			if s, err = stack.Ask(ctx, host, c); err == nil {
				err = s.Whole(len(h.nodes))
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

// says waits until a command in a container succeeds with a text in its output.
func (h *byHand) says(c docker.Container, want string, command ...string) {
	h.t.Helper()
	if err := docker.Wait(deadline(h.t, time.Minute), fmt.Sprintf("%q to say %q", command, want), func(ctx context.Context) error {
		res, err := c.Exec(ctx, command...)
		if err == nil && (res.Code != 0 || !strings.Contains(res.Stdout, want)) {
			err = fmt.Errorf("%+v", res)
		}
		return err
	}); err != nil {
		h.t.Fatal(err)
	}
}

// hostDirectory is the mount of an empty directory with an owner and a mode, which Docker leaves as they are.
func hostDirectory(t *testing.T, owner, mode string) string {
	t.Helper()
	mount := volume(t) + ":/var/lib/postgresql:nocopy"
	if _, err := docker.Command(deadline(t, time.Minute), "run", "--rm", "-v", mount, "--entrypoint", "sh", image(), "-c",
		"cd /var/lib/postgresql && chown "+owner+" . && chmod "+mode+" ."); err != nil {
		t.Fatal(err)
	}
	return mount
}

// TestSettingsAsSaved: each node has its settings saved in another way, an unusual host name, and a directory of somebody else.
func TestSettingsAsSaved(t *testing.T) {
	t.Parallel()
	const peers = "Shop_PG_1,db.site1,db.2nd_site"
	utf16 := func(ascii string) string { return "\xff\xfe" + strings.Join(strings.Split(ascii, ""), "\x00") + "\x00" }
	h := newByHand(t)
	nodes := []struct {
		host, owner, mode, then string // then: the owner and the mode afterwards
		env                     []string
		files                   map[string]string
	}{
		{
			"Shop_PG_1", "1000:1000", "755", "1000 755",
			[]string{`PGQUORUM_PEERS="` + peers + `"`, `PGQUORUM_SECRET="` + aSecret + `"`, "PGQUORUM_GATEWAY_KEY=" + savedKey + " ", "PGQUORUM_DURABILITY=QUORUM", `POSTGRES_DB="shop"`}, nil,
		},
		{
			"db.site1", "0:0", "700", "postgres 700",
			[]string{"PGQUORUM_PEERS=" + peers + "\r", "PGQUORUM_BACKUP_KEEP=${PGQUORUM_BACKUP_KEEP:-}", "POSTGRES_DB=shop\r"},
			map[string]string{"PGQUORUM_SECRET_FILE": utf16(aSecret + "\r\n"), "PGQUORUM_GATEWAY_KEY_FILE": "\ufeff" + savedKey + "\r\n"},
		},
		{
			"db.2nd_site", "1000:1000", "555", "1000 555",
			[]string{"PGQUORUM_PEERS=" + peers, "PGQUORUM_SECRET=" + aSecret, "PGQUORUM_GATEWAY_KEY=" + savedKey, "POSTGRES_DB=shop"}, nil,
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
	if h.whole().Primary == "shop-pg-1" {
		next = "db-site1"
	}
	h.says(h.nodes["db.site1"], "", "pgquorum", "switchover", next)
	h.says(db, "led to "+strings.ToLower(strings.ReplaceAll(next, "_", "-")), "pgquorum", "health", "--ready")
	h.says(db, "CREATE TABLE", "env", `PGPASSWORD="pw"`, "psql", "-h", "db", "-U", "postgres", "shop", "-c", "create table if not exists t ()")
	for _, n := range nodes {
		h.says(h.nodes[n.host], "shop", "env", `PGPASSWORD="pw"`, "pgquorum", "psql", "-Atc", "select current_database()")
		h.says(h.nodes[n.host], n.then, "sh", "-c",
			`stat -c "%u %a" /var/lib/postgresql | sed "s/^$(id -u postgres) /postgres /"`)
	}
}
