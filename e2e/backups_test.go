// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/s3"
)

// store is an S3 store on this machine, as containers reach it.
type store struct {
	*s3.Server
	address string // for PGQUORUM_BACKUP
	local   bucket.Bucket
}

const (
	storeKey    = "AKIDEXAMPLE"
	storeSecret = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"
)

// startStore keeps the objects in dir; empty: in memory.
func startStore(t *testing.T, dir string) *store {
	t.Helper()
	bridge, err := net.InterfaceByName("docker0") // containers of all networks reach this address
	if err != nil {
		t.Fatal(err)
	}
	addresses, err := bridge.Addrs()
	if err != nil || len(addresses) == 0 {
		t.Fatalf("docker0 has no address: %v", err)
	}
	ln, err := net.Listen("tcp", net.JoinHostPort(addresses[0].(*net.IPNet).IP.String(), "0"))
	if err != nil {
		t.Fatal(err)
	}
	s := &store{address: "s3://backups/shop?tls=off&region=fsn1&endpoint=" + ln.Addr().String()}
	if s.Server, err = s3.New(s3.Options{Bucket: "backups", Dir: dir, KeyID: storeKey, Secret: storeSecret, Region: "fsn1"}); err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: s.Server}
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	if s.local, err = bucket.Open(s.address, bucket.Credentials{KeyID: storeKey, Secret: storeSecret}); err != nil {
		t.Fatal(err)
	}
	return s
}

// env is what a node needs to keep its backups there.
func (s *store) env() map[string]string {
	return map[string]string{"PGQUORUM_BACKUP": s.address, "AWS_ACCESS_KEY_ID": storeKey, "AWS_SECRET_ACCESS_KEY": storeSecret}
}

// TestBackups does what docs/backups.md says. The primary is killed while the bucket is away, and everything is restored: as late as
// possible, to a moment in that time, and without pgquorum.
func TestBackups(t *testing.T) {
	s := startStore(t, "")
	w := startWorld(t, setup{
		project: "pgq-backups", port: 25581, page: true,
		env: s.env(),
	})
	p := openPage(t, "backups.md", w.Environ(), "Switch it on", "Go back to a moment", "Restore without pgquorum")
	p.next("up -d")
	w.backedUp(func(line string) bool { return strings.Contains(line, "; restored as a trial on ") })
	w.write("before")

	primary := w.primary()
	w.must(s.Fault("away", -1))
	w.write("away")
	ctx, cancel := w.limit(time.Minute)
	defer cancel()
	st, err := w.AnyStatus(ctx)
	w.must(err)
	w.must(w.container(primary).Kill(ctx))
	_, err = w.waitEpoch(ctx, st.Epoch)
	w.must(err)
	w.write("failover")
	moment, err := w.sql(ctx, w.primary(), "SELECT clock_timestamp()")
	w.must(err)
	all := w.write("later")
	w.must(w.container(primary).Restart(ctx))
	w.must(s.Fault("away", 0))
	h := w.ledger.Stop()
	end, err := w.sql(ctx, w.primary(), "SELECT pg_switch_wal()")
	w.must(err)
	w.backedUp(func(line string) bool { return strings.Contains(line, " 0 s behind") })
	t.Logf("the archive has everything up to %s; it is killed now", end)

	second := w.restored(func() { p.next("PGQUORUM_RESTORE=latest") }, all)
	rep, err := w.ledger.Verify(w.ctx, h)
	w.must(err)
	w.must(rep.Missing())
	t.Logf("%d acknowledged rows are in the restored cluster", rep.Acknowledged)
	w.must(second.Down(w.ctx, true))
	w.restored(func() {
		_, err := docker.RunIn(w.ctx, p.dir, append(w.Environ(), "PGQUORUM_RESTORE="+s.line(w)+"@"+moment), "bash", "-c", p.client()+"docker compose -p restored up -d")
		w.must(err)
	}, "before away failover")
	s.byHand(w, p, all)
}

// TestLastChanges: what was committed just before `docker compose down` is in the restored cluster.
func TestLastChanges(t *testing.T) {
	onlyVariants(t)
	s := startStore(t, "")
	w := quietWorld(t, setup{project: "pgq-last-changes", port: 26681, page: true, env: s.env()})
	p := openPage(t, "backups.md", w.Environ(), "Go back to a moment")
	w.backedUp(func(line string) bool { return strings.Contains(line, "; restored as a trial on ") })
	objects := func() string {
		list, err := s.local.List(w.ctx, "")
		w.must(err)
		return fmt.Sprint(list)
	}
	old := objects()
	w.write("before")
	w.must(docker.Wait(deadline(t, time.Minute), "a regular sending", func(context.Context) error { // then the next one is 10 s away
		return not(objects() == old, "the bucket is as it was")
	}))
	all := w.write("last")
	w.restored(func() { p.next("docker compose down") }, all)
}

// TestTableBack: a dropped table comes back from a node beside the cluster, and what was written after the drop stays.
func TestTableBack(t *testing.T) {
	onlyVariants(t)
	s := startStore(t, "")
	w := quietWorld(t, setup{project: "pgq-table-back", port: 26781, page: true, env: s.env()})
	w.backedUp(func(line string) bool { return strings.Contains(line, "; restored as a trial on ") })
	ask := func(sql string) string {
		t.Helper()
		answer, err := w.sql(w.ctx, w.primary(), sql)
		w.must(err)
		return answer
	}
	ask("CREATE ROLE shop LOGIN; GRANT CREATE ON SCHEMA public TO shop; SET ROLE shop; CREATE TABLE invoices AS SELECT generate_series(1, 1000) id")
	moment := ask("SELECT clock_timestamp()")
	ask("DROP TABLE invoices")
	all := w.write("after the drop")
	ask("SELECT pg_switch_wal()")
	w.backedUp(func(line string) bool { return strings.Contains(line, " 0 s behind") })

	p := openPage(t, "backups.md", append(w.Environ(), "BACKUP="+s.address, "AWS_ACCESS_KEY_ID="+storeKey, "AWS_SECRET_ACCESS_KEY="+storeSecret, "MOMENT="+moment,
		"IMAGE="+w.image, "PRIMARY="+w.primary(), "OWNER=shop", "DATABASE=postgres", "TABLE=invoices"), "Have a table back")
	t.Cleanup(func() { // after a failure
		_, _ = docker.Command(context.Background(), "rm", "-f", "beside")
		_, _ = docker.Command(context.Background(), "volume", "rm", "beside")
	})
	p.next("docker run")
	w.must(docker.Wait(deadline(t, time.Minute), "the restore", func(ctx context.Context) error {
		_, err := docker.Command(ctx, "exec", "beside", "pgquorum", "health", "--ready")
		return err
	}))
	p.next("pg_dump")
	p.next("docker rm")
	if n := ask("SELECT count(*) FROM invoices"); n != "1000" {
		t.Errorf("%s rows are back", n)
	}
	w.everywhere(all)
}

// backedUp waits until the line of `pgquorum status` about the backups is as it should be.
func (w *world) backedUp(good func(string) bool) {
	w.t.Helper()
	ctx, cancel := w.limit(2 * time.Minute)
	defer cancel()
	w.must(docker.Wait(ctx, "backups", func(ctx context.Context) error {
		text, err := w.exec(ctx, w.primary(), "pgquorum status")
		if err != nil {
			return err
		}
		_, line, _ := strings.Cut(strings.Join(strings.Fields(text), " "), " backups ")
		if line, _, _ = strings.Cut(line, " version "); !good(line) {
			return errors.New(line)
		}
		return nil
	}))
}

// restored starts a second cluster, and checks its notes.
func (w *world) restored(up func(), notes string) *world {
	w.t.Helper()
	other, err := w.Sibling(w.ctx, "restored", w.image)
	w.must(err)
	w.t.Cleanup(func() {
		if w.t.Failed() {
			w.t.Log(other.Logs(context.Background()))
		}
		if err := other.Discard(context.Background()); err != nil {
			w.t.Error(err)
		}
	})
	began := time.Now()
	up()
	second := *w
	second.Stack = other
	second.redundant(2 * time.Minute)
	second.everywhere(notes)
	w.t.Logf("%q restored in %s", notes, time.Since(began).Round(100*time.Millisecond))
	return &second
}

// line is the folder of the first cluster.
func (s *store) line(w *world) string {
	w.t.Helper()
	lines, err := s.local.List(w.ctx, "lines/")
	w.must(err)
	for _, l := range lines {
		id := strings.TrimSuffix(strings.TrimPrefix(l.Key, "lines/"), ".json")
		if list, err := s.local.List(w.ctx, id+"/wal/00000003.history"); err == nil && len(list) > 0 { // the restored one had no failover
			return id
		}
	}
	w.t.Fatalf("no line had a failover: %v", lines)
	return ""
}

// byHand runs the last block of the page: Postgres alone, on a copy of the bucket.
func (s *store) byHand(w *world, p *page, notes string) {
	dir := w.t.TempDir()
	objects, err := s.local.List(w.ctx, "")
	w.must(err)
	for _, o := range objects {
		w.must(s.fetch(w.ctx, o.Key, filepath.Join(dir, o.Key)))
	}
	_, err = docker.Command(w.ctx, "run", "--rm", "-v", dir+":/backup", "--entrypoint", "chown", w.image, "-R", "postgres", "/backup")
	w.must(err)
	line := s.line(w)
	files, err := s.local.List(w.ctx, line+"/backups/")
	w.must(err)
	base := strings.TrimSuffix(filepath.Base(files[0].Key), ".json")
	block := p.blocks[0]
	p.blocks = p.blocks[1:]
	c := start(w.t, docker.Options{
		Image: w.image, Env: []string{"LINE=" + line, "BACKUP=" + base},
		Flags: []string{"-u", "postgres", "-v", dir + ":/backup", "--entrypoint", "bash"}, Args: []string{"-ec", block},
	})
	waitUp(w.t, c)
	if got := inside(w, c, "psql -XAtqU postgres -c \""+listNotes+"\""); got != notes {
		w.t.Errorf("by hand: %q, not %q", got, notes)
	}
}

func (s *store) fetch(ctx context.Context, key, to string) error {
	r, _, err := s.local.Get(ctx, key)
	if err != nil {
		return err
	}
	defer r.Close()
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	f, err := os.Create(to)
	if err != nil {
		return err
	}
	if _, err := io.Copy(f, r); err != nil {
		return fmt.Errorf("copy %s: %w", key, err)
	}
	return f.Close()
}
