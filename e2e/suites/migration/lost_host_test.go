// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// mortalHost is a swapped project whose user keeps the repository, the backups and their key elsewhere.
type mortalHost struct {
	*shop
	safe string // the directory that outlives the host
}

func newMortalHost(t *testing.T, major string) mortalHost {
	h := mortalHost{newShop(t, "workflow", major, "postgres", "owner"), t.TempDir()}
	h.Sh(`sed -i 's/retries: 60/retries: 600/; s/^      - POSTGRES_USER$/&\n      - PGQUORUM_BACKUP_TRIAL=no/' compose.yml`) // each test is a restore itself
	return h
}

// typed returns a block of the manual for this project's service.
func (h mortalHost) typed(id string) string {
	return strings.ReplaceAll(manual.Block(h.T, id), " db ", " postgres ")
}

func (h mortalHost) init(flags string) string {
	return `docker run --rm -v "$PWD:/out" pgquorum:18 init --from compose.yml ` + flags
}

func (h mortalHost) refuses(script string, wants ...string) string {
	h.T.Helper()
	const state = "git status --porcelain --ignored"
	before := h.Sh(state)
	told, err := h.Try("exec 2>&1; " + script)
	h.T.Log(told)
	if err == nil || harness.ContainsAll(told, wants) != nil {
		h.T.Fatalf("%s is not refused with %q: %v", script, wants, err)
	}
	h.expect(state, before)
	return told
}

// awaitBaseBackup waits for the one with which each cluster begins. Then so many folders can be restored.
func (h mortalHost) awaitBaseBackup(folders int) {
	h.Await(h.exec("pgquorum backups | grep -c 'restorable from'"), strconv.Itoa(folders))
}

// fill waits for a base backup, and then adds rows that only the WAL has. It returns a time between two of those commits, and
// the rows that existed then.
func (h mortalHost) fill() (moment string, rows int) {
	h.awaitBaseBackup(1)
	h.work("after the base backup")
	moment, rows = h.Sh(asApp(`select to_json(now())#>>'{}'`)), h.rows
	h.work("after the moment")
	h.expect(h.exec("pgquorum dump --at latest -d flows -t orders | grep -c ^order-"), strconv.Itoa(h.rows)) // it waits for the archive
	return moment, rows
}

// lose ends the host without warning, and leaves a fresh clone in its place. Copied backups belong to the user.
func (h mortalHost) lose() {
	h.Sh(fmt.Sprintf(`git init -q; git add -A; git -c user.name=user -c user.email=user@localhost commit -qm project
		git clone -q --bare . %[1]s/repository; cp pgquorum-postgres/backup.env %[1]s
		docker compose kill; docker compose down -v
		[ ! -d backups ] || cp -r --preserve=timestamps,mode backups %[1]s
		find . -mindepth 1 -delete; git clone -q %[1]s/repository .`, h.safe))
	h.expect("ls pgquorum-postgres; docker volume ls -qf label=com.docker.compose.project="+h.Name, "README.md\ninit.json")
}

func (h mortalHost) problems() string {
	return h.exec("pgquorum status --json || true")
}

// settle waits for the cluster, which must have nothing to say about a restore.
func (h mortalHost) settle() {
	h.T.Helper()
	h.Sh(h.typed("lost-host-wait"))
	status := h.Sh(h.problems())
	if regexp.MustCompile("restore_refused|backup_earlier_cluster|PGQUORUM_RESTORE").MatchString(status) {
		h.T.Fatal(status)
	}
}

// TestLostHost follows the guide with an encrypted directory, and then makes the mistakes that it names.
func TestLostHost(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	h := newMortalHost(t, "18")
	h.swapOneNode("--backup ./backups")
	h.fill()
	h.lose()

	h.refuses(h.typed("lost-host"), "no backups in backups/postgres")
	h.Sh("cp -a " + h.safe + "/backups .; chown -R 1234:1234 backups")
	h.refuses(h.typed("lost-host"), "PGQUORUM_BACKUP_KEY", "backup.env")
	h.Sh("cp " + h.safe + "/backup.env pgquorum-postgres")
	h.printed = h.Sh(h.typed("lost-host"))
	t.Log(h.printed)
	h.work("after the restore")
	h.awaitBaseBackup(2)
	h.settle()

	t.Log("it acts once, and the empty cluster names the way back")
	h.Sh("docker compose down -v; docker compose up -d")
	h.Await(asApp("select to_regclass('orders') is null"), "t")
	h.Await(h.problems(), "backup_earlier_cluster")
	status := h.Sh(h.exec("pgquorum status || true"))
	t.Log(status)
	h.Sh(h.typed("lost-host-wait"))
	remedy := regexp.MustCompile(`pgquorum restore --at \S+@latest`).FindString(strings.Join(strings.Fields(status), " "))
	h.Sh(h.exec(remedy + " --may-lose-commits"))
	h.work("after the status's command")
	h.Await(h.exec("pgquorum status"), "restorable to any time")
	h.settle()
}

// TestLostHostChoice has the backups of the lost cluster, and the newer ones of an empty one that still has its volumes.
func TestLostHostChoice(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	h := newMortalHost(t, "15")
	h.swapOneNode("--backup ./backups")
	h.fill()
	h.lose()
	h.Sh("cp -a " + h.safe + "/backups .; chown -R 999 backups/postgres; cp " + h.safe + "/backup.env pgquorum-postgres")
	h.Sh(h.init("") + "; docker compose up -d")
	h.Await(asApp("create table mistake ()"), "")
	h.awaitBaseBackup(2)

	list := h.refuses(h.typed("lost-host"), "several clusters", "SIZE", "LAST WRITE")
	options := regexp.MustCompile(`--restore \S+@latest`).FindAllString(list, -1)
	if len(options) != 2 {
		t.Fatalf("it offers %q", options)
	}
	h.Sh(h.init(options[0]) + "; docker compose up -d")
	h.Await(h.problems(), "restore_refused")
	t.Log(h.Sh(h.exec("pgquorum status || true")))
	h.Await(asApp("select count(*) from mistake"), "0")
	h.Sh(h.typed("lost-host-withdraw"))
	h.Await("status=$("+h.problems()+"); [[ $status == *backup_earlier_cluster* && $status != *restore_refused* ]]", "")

	h.printed = h.Sh(h.init(options[0]))
	h.Sh("docker compose down -v; docker compose up -d")
	h.work("after the restore into empty volumes")
	h.settle()
	h.leave()
}

// TestLostHostBucket restores unencrypted backups in S3 to a time, although the first attempt is cut off. Then it restores
// by the variable in .env.
func TestLostHostBucket(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	h, store := newMortalHost(t, "18"), harness.StartS3(t, "")
	h.Sh(harness.OneNodeBehindGateway(h.service))
	h.Sh(fmt.Sprintf(`docker run --rm -v "$PWD:/out" -e AWS_ACCESS_KEY_ID=%s -e AWS_SECRET_ACCESS_KEY=%s pgquorum:18 init --from compose.yml --backup '%s'
		sed -i /^PGQUORUM_BACKUP_KEY/d pgquorum-postgres/backup.env; docker compose up -d`, harness.S3KeyID, harness.S3Secret, store.Address))
	h.work("after the swap")
	moment, rowsThen := h.fill()
	rowsAtEnd := h.rows
	lost, _, _ := strings.Cut(h.Sh(h.exec("pgquorum backups")), ":")
	h.Await(h.exec("pgquorum backups"), "not encrypted")
	h.lose()
	h.Sh("cp " + h.safe + "/backup.env pgquorum-postgres")

	fault := func(name string, times int) {
		err := store.Fault(name, times)
		if err != nil {
			t.Fatal(err)
		}
	}
	h.refuses(h.init("--restore 2020-01-01T00:00:00Z"), "the earliest recovery target is")
	first, second, _ := strings.Cut(strings.Replace(h.typed("lost-host-time"), harness.ExampleTarget, moment, 1), "\n")
	t.Log(h.Sh(first))
	store.Requests()
	fault("distant", -1)
	h.Sh("docker compose up -d postgres1")
	err := docker.Wait(harness.Deadline(t, harness.HangTimeout), "the download", func(context.Context) error {
		if !slices.ContainsFunc(store.Requests(), func(r string) bool { return strings.Contains(r, "/base.tar") }) {
			return errors.New("it has not begun")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	fault("away", -1)
	h.Sh("docker compose kill")
	h.expect("ls pgquorum-postgres/restore | wc -l; docker compose logs postgres1 | grep -c 'restoring a backup'", "1\n1")
	fault("away", 0)
	fault("distant", 0)
	h.Sh(second)
	h.rows = rowsThen
	h.work("after the second attempt")
	h.settle()

	h.Sh("docker compose down -v; echo PGQUORUM_RESTORE=" + lost + "@latest >>.env; docker compose up -d")
	h.rows = rowsAtEnd
	h.work("after the restore by .env")
}
