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
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/s3"
)

// s3Store is an S3 server on this host that containers can reach.
type s3Store struct {
	*s3.Server
	address string // for PGQUORUM_BACKUP
	local   bucket.Bucket
}

const (
	s3KeyID  = "AKIDEXAMPLE"
	s3Secret = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"
)

// startS3 stores the objects in dir, or in memory if dir is empty.
func startS3(t *testing.T, dir string) *s3Store {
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
	s := &s3Store{address: "s3://backups/shop?tls=off&region=fsn1&endpoint=" + ln.Addr().String()}
	if s.Server, err = s3.New(s3.Options{Bucket: "backups", Dir: dir, KeyID: s3KeyID, Secret: s3Secret, Region: "fsn1"}); err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: s.Server}
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	if s.local, err = bucket.Open(s.address, bucket.Credentials{KeyID: s3KeyID, Secret: s3Secret}); err != nil {
		t.Fatal(err)
	}
	return s
}

// env returns the variables that make a node back up to this server.
func (s *s3Store) env() map[string]string {
	return map[string]string{"PGQUORUM_BACKUP": s.address, "AWS_ACCESS_KEY_ID": s3KeyID, "AWS_SECRET_ACCESS_KEY": s3Secret}
}

func (s *s3Store) download(key, to string) error {
	stored, err := s.Object("shop/" + key)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(to), 0o755)
	}
	if err != nil {
		return fmt.Errorf("copy %s: %w", key, err)
	}
	return os.WriteFile(to, stored, 0o644)
}

// folders lists the backup folders, one for each cluster.
func (s *s3Store) folders(tc *testCluster) (ids []string) {
	tc.t.Helper()
	lines, err := s.local.List(tc.ctx, "lines/")
	tc.must(err)
	for _, l := range lines {
		ids = append(ids, strings.TrimSuffix(strings.TrimPrefix(l.Key, "lines/"), ".json"))
	}
	return ids
}

// listing changes whenever an object in the folder is written or deleted.
func (s *s3Store) listing(tc *testCluster, folder string) string {
	tc.t.Helper()
	list, err := s.local.List(tc.ctx, folder+"/")
	tc.must(err)
	return fmt.Sprint(list)
}

// readObject returns an object's content, or "" if it cannot be read.
func (s *s3Store) readObject(tc *testCluster, key string) string {
	r, _, err := s.local.Get(tc.ctx, key)
	if err != nil {
		return ""
	}
	defer r.Close()
	text, err := io.ReadAll(r)
	tc.must(err)
	return string(text)
}

// runBackup runs `pgquorum backup` with flags.
func (tc *testCluster) runBackup(node, flags string) docker.Result {
	tc.t.Helper()
	res, err := tc.container(node).Exec(deadline(tc.t, 3*time.Minute), append([]string{"pgquorum", "backup"}, strings.Fields(flags)...)...)
	tc.must(err)
	tc.t.Logf("pgquorum backup %s: code %d\n%s%s", flags, res.Code, res.Stderr, res.Stdout)
	return res
}

// waitBackupStatus waits until the backups line of `pgquorum status` satisfies good.
func (tc *testCluster) waitBackupStatus(good func(string) bool) {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(2 * time.Minute)
	defer cancel()
	tc.must(docker.Wait(ctx, "backups", func(ctx context.Context) error {
		text, err := tc.exec(ctx, tc.primary(), "pgquorum status")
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

// waitArchived ends the current WAL segment, and waits until the bucket has it. The status alone may say "0 s behind" of
// an earlier moment.
func (tc *testCluster) waitArchived(b bucket.Bucket) {
	tc.t.Helper()
	segment := tc.switchWAL()
	ctx, cancel := tc.withTimeout(2 * time.Minute)
	defer cancel()
	tc.must(docker.Wait(ctx, segment+" to be archived", func(ctx context.Context) error {
		objects, err := b.List(ctx, "")
		if err == nil && !slices.ContainsFunc(objects, func(o bucket.Info) bool { return strings.Contains(o.Key, "/wal/"+segment) }) {
			err = errors.New("the bucket lacks it")
		}
		return err
	}))
	tc.waitBackupStatus(func(line string) bool { return strings.Contains(line, " 0 s behind") })
}

// restoreInto calls up to restore into a second project, and checks the notes there.
func (tc *testCluster) restoreInto(up func(), notes string) *testCluster {
	tc.t.Helper()
	other, err := tc.Sibling(tc.ctx, "restored", tc.image)
	tc.must(err)
	tc.t.Cleanup(func() {
		if tc.t.Failed() {
			tc.t.Log(other.Logs(context.Background()))
		}
		if err := other.Discard(context.Background()); err != nil {
			tc.t.Error(err)
		}
	})
	began := time.Now()
	up()
	second := *tc
	second.Stack = other
	second.waitRedundant(2 * time.Minute)
	second.waitNotesOnAllNodes(notes)
	tc.t.Logf("%q restored in %s", notes, time.Since(began).Round(100*time.Millisecond))
	return &second
}
