// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
)

const (
	restoreLatest = "--from compose.yml --restore latest"
	backupEnv     = "pgquorum-db/backup.env"
)

// addBackups describes a cluster with one base backup in a directory of the project. Without a key it is not encrypted.
func (p userProject) addBackups(dir, id string, major int, bytes int64, key string) {
	began := time.Date(2026, 3, 2, 8, 0, 0, 0, time.UTC)
	start := cluster.Position{Timeline: 1, LSN: 1 << 24}
	base := backup.BaseBackup{ID: "1", Began: began, Ended: began, Start: start, End: start, Bytes: bytes}
	if key != "" {
		b, err := bucket.Open("file:///backup", bucket.Credentials{AgeKeys: key})
		must(p.t, err)
		base.Key = bucket.KeyIDs(b)[0]
	}
	for name, value := range map[string]any{
		"lines/" + id + ".json": backup.Facts{ID: id, Cluster: "pgquorum", Postgres: major, Segment: 1 << 24, Began: began},
		id + "/backups/1.json":  base,
	} {
		text, err := json.Marshal(value)
		must(p.t, err)
		p.write(filepath.Join(dir, name), string(text))
	}
}

// order returns the content of the file that the override names, or "".
func (p userProject) order() string {
	files := contents(p.t, p.dir)
	name := regexp.MustCompile(`PGQUORUM_RESTORE_ONCE: /run/pgquorum-restore/(\w+)`).FindStringSubmatch(files[override])
	if name == nil {
		return ""
	}
	return strings.TrimSpace(files["pgquorum-db/restore/"+name[1]])
}

func (p userProject) expectOrder(want string) {
	p.t.Helper()
	all, _ := filepath.Glob(filepath.Join(p.dir, "pgquorum-db/restore/*"))
	if p.order() != want || len(all) != min(len(want), 1) {
		p.t.Errorf("the order is %q, among %s; want %q", p.order(), all, want)
	}
}

func TestRestoreOrder(t *testing.T) {
	p := newUserProject(t)
	p.refuses("--restore latest", "needs --from")
	p.refuses("--from compose.yml --restore yesterday", "must be latest")
	p.refuses(restoreLatest, "add the --backup ADDRESS")
	before := p.swap("--backup ./backups")[override]
	p.refuses(restoreLatest, "there are no backups in backups/db")
	p.addBackups("backups/db", "aaaaaaaa-17", 17, 900<<20, "")
	p.swap("--restore LATEST")
	p.expectOrder("aaaaaaaa-17@latest")
	first := p.swap("")[override]
	p.expectOrder("aaaaaaaa-17@latest")
	if p.swap("--restore partial")[override] == first {
		t.Error("up -d would not start the nodes again for the new target")
	}
	p.expectOrder("aaaaaaaa-17@partial")
	p.swap("--restore off")
	p.expectOrder("")

	p.swap("--restore latest")
	must(t, os.RemoveAll(filepath.Join(p.dir, "pgquorum-db/restore"))) // as after the restore, or in a clone
	if p.swap("")[override] != before {
		t.Error("the override keeps a trace of an order that was carried out")
	}
}

// TestRestoreOfSpreadProject has what git has of a project whose machines are all lost.
func TestRestoreOfSpreadProject(t *testing.T) {
	p, share := newUserProject(t), newUserProject(t)
	share.addBackups("b", "aaaaaaaa-17", 17, 1, "")
	p.mountTable = "30 20 8:1 / " + share.dir + " ro - nfs host:/ rw\n"
	const hosts = " --hosts 10.0.0.1,10.0.0.2,10.0.0.3"
	staged := p.swap("--backup " + share.dir + "/b" + hosts)
	p.write(override, staged["pgquorum-db/override.yml"]) // as deploy does
	p.refuses(restoreLatest+hosts, "on this host alone")
	files := p.swap("--restore latest")
	p.expectOrder("aaaaaaaa-17@latest")
	expectCounts(t, files[override]+files["pgquorum-db/init.json"], map[string]int{"machine.yml": 0, "10.0.0.": 0, "IN_PLACE": 1})
	p.refuses("--from compose.yml"+hosts, "has not been carried out")
}

func TestRestoreOfSeveralClusters(t *testing.T) {
	p := newUserProject(t)
	p.swap("--backup ./backups")
	p.addBackups("backups/db", "aaaaaaaa-17", 17, 900<<20, "")
	p.addBackups("backups/db", "bbbbbbbb-15", 15, 30<<20, "")
	p.refuses(restoreLatest, "--restore aaaaaaaa-17@latest  "+bytesize.Format(900<<20)+"  2026-03-02T08:00:00Z  2026-03-02T08:00:00Z")
	p.refuses("--from compose.yml --restore cccccccc-17@latest", "backups/db has no backups of cccccccc-17")
	p.refuses("--from compose.yml --restore bbbbbbbb-15@latest", "go back to an image of 15")
	p.swap("--restore aaaaaaaa-17@latest")
	p.expectOrder("aaaaaaaa-17@latest")
}

func TestRestoreNeedsTheKey(t *testing.T) {
	p := newUserProject(t)
	key, err := age.GenerateX25519Identity()
	must(t, err)
	p.swap("--backup ./backups")
	p.addBackups("backups/db", "aaaaaaaa-17", 17, 1, key.String())
	p.refuses(restoreLatest, "docker run -e PGQUORUM_BACKUP_KEY")
	must(t, os.Remove(filepath.Join(p.dir, backupEnv)))
	p.refuses(restoreLatest, "Put your copy of "+backupEnv)
	files := p.swap("--restore latest", "PGQUORUM_BACKUP_KEY="+key.String())
	expectCounts(t, files[backupEnv], map[string]int{"KEY=" + key.String() + "\n": 1})
	expectCounts(t, files[override], map[string]int{"./backups/db:": 1})
}

func TestRestoreBesideTheVariable(t *testing.T) {
	p := newUserProject(t)
	p.swap("--backup ./backups")
	p.addBackups("backups/db", "aaaaaaaa-17", 17, 1, "")
	err := p.try("--from compose.yml", "PGQUORUM_RESTORE=latest")
	if err == nil || !strings.Contains(err.Error(), "use --restore latest") {
		t.Errorf("the variable of init's own container: %v", err)
	}
	for _, file := range []string{".env", "pgquorum-db/settings.env"} {
		p.write(file, "\ufeffPGQUORUM_RESTORE='latest'\r\n")
		p.refuses(restoreLatest, "would restore again")
		p.write(file, "")
	}
}

func TestRestoreChecksTheOwner(t *testing.T) {
	p := newUserProject(t)
	asUser := func(uid int) {
		p.write("compose.yml", fmt.Sprintf("services: {db: {image: 'postgres:17', user: '%d:5', volumes: ['./data:/var/lib/postgresql/data']}}", uid))
	}
	asUser(os.Getuid() + 1)
	p.swap("--backup ./backups")
	p.addBackups("backups/db", "aaaaaaaa-17", 17, 1, "")
	p.refuses(restoreLatest, fmt.Sprintf("chown -R %d backups/db", os.Getuid()+1))
	asUser(os.Getuid())
	p.swap("--restore latest")
}

func TestRestoreFromOutsideTheProject(t *testing.T) {
	p, share := newUserProject(t), newUserProject(t)
	share.addBackups("b", "aaaaaaaa-17", 17, 1, "")
	dir := share.dir + "/b"
	p.swap("--backup " + dir)
	p.refuses(restoreLatest, "src="+dir+",dst="+dir+" pgquorum:18 init --from compose.yml --restore latest")
	p.mountTable = "30 20 8:1 /b " + dir + " ro - ext4 /dev/sda1 rw\n"
	p.swap("--restore latest")
	p.expectOrder("aaaaaaaa-17@latest")
}
