// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"errors"
	"fmt"
	"io"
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

// S3Store is an S3 server on this host that containers can reach.
type S3Store struct {
	*s3.Server
	Address string // for PGQUORUM_BACKUP
	Local   bucket.Bucket
}

const (
	S3KeyID  = "AKIDEXAMPLE"
	S3Secret = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"
)

// StartS3 stores the objects in dir, or in memory if dir is empty.
func StartS3(t *testing.T, dir string) *S3Store {
	t.Helper()
	ln := ListenForContainers(t)
	s := &S3Store{Address: "s3://backups/shop?tls=off&region=fsn1&endpoint=" + ln.Addr().String()}
	var err error
	s.Server, err = s3.New(s3.Options{Bucket: "backups", Dir: dir, KeyID: S3KeyID, Secret: S3Secret, Region: "fsn1"})
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: s.Server}
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	if s.Local, err = bucket.Open(s.Address, bucket.Credentials{KeyID: S3KeyID, Secret: S3Secret}); err != nil {
		t.Fatal(err)
	}
	return s
}

// Env returns the variables that make a node back up to this server.
func (s *S3Store) Env() map[string]string {
	return map[string]string{"PGQUORUM_BACKUP": s.Address, "AWS_ACCESS_KEY_ID": S3KeyID, "AWS_SECRET_ACCESS_KEY": S3Secret}
}

func (s *S3Store) Download(key, to string) error {
	stored, err := s.Object("shop/" + key)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(to), 0o755)
	}
	if err != nil {
		return fmt.Errorf("copy %s: %w", key, err)
	}
	return os.WriteFile(to, stored, 0o644)
}

// Folders lists the backup folders, one for each cluster.
func (s *S3Store) Folders(tc *Cluster) (ids []string) {
	tc.T.Helper()
	lines, err := s.Local.List(tc.Ctx, "lines/")
	tc.Must(err)
	for _, l := range lines {
		ids = append(ids, strings.TrimSuffix(strings.TrimPrefix(l.Key, "lines/"), ".json"))
	}
	return ids
}

// Listing changes whenever an object in the folder is written or deleted.
func (s *S3Store) Listing(tc *Cluster, folder string) string {
	tc.T.Helper()
	list, err := s.Local.List(tc.Ctx, folder+"/")
	tc.Must(err)
	return fmt.Sprint(list)
}

// ReadObject returns an object's content, or "" if it cannot be read.
func (s *S3Store) ReadObject(tc *Cluster, key string) string {
	r, _, err := s.Local.Get(tc.Ctx, key)
	if err != nil {
		return ""
	}
	defer r.Close()
	text, err := io.ReadAll(r)
	tc.Must(err)
	return string(text)
}

// RunBackup runs `pgquorum backup` with flags.
func (tc *Cluster) RunBackup(node, flags string) docker.Result {
	tc.T.Helper()
	res, err := tc.ContainerOf(node).Exec(Deadline(tc.T, HangTimeout), append([]string{"pgquorum", "backup"}, strings.Fields(flags)...)...)
	tc.Must(err)
	tc.T.Logf("pgquorum backup %s: code %d\n%s%s", flags, res.Code, res.Stderr, res.Stdout)
	return res
}

// WaitBackupStatus waits until the backups line of `pgquorum status` satisfies good.
func (tc *Cluster) WaitBackupStatus(good func(string) bool) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "backups", func(ctx context.Context) error {
		text, err := tc.Exec(ctx, tc.PrimaryNode(), "pgquorum status --verbose 2>/dev/null || pgquorum status") // earlier releases lack the flag
		if err != nil {
			return err
		}
		_, line, _ := strings.Cut(text, "\nbackups ")
		if line, _, _ = strings.Cut(strings.Join(strings.Fields(line), " "), " version "); !good(line) {
			return errors.New(line)
		}
		return nil
	}))
}

// WaitArchived ends the current WAL segment, and waits until the bucket has it. The status alone may say "0 s behind" of
// an earlier moment.
func (tc *Cluster) WaitArchived(b bucket.Bucket) {
	tc.T.Helper()
	segment := tc.SwitchWAL()
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, segment+" to be archived", func(ctx context.Context) error {
		objects, err := b.List(ctx, "")
		if err == nil && !slices.ContainsFunc(objects, func(o bucket.Info) bool { return strings.Contains(o.Key, "/wal/"+segment) }) {
			err = errors.New("the bucket lacks it")
		}
		return err
	}))
	tc.WaitBackupStatus(func(line string) bool { return strings.Contains(line, " 0 s behind") })
}

// RestoreInto calls up to restore into a second project, and checks the notes there.
func (tc *Cluster) RestoreInto(up func(), notes string) *Cluster {
	tc.T.Helper()
	second := tc.NewSibling("restored")
	began := time.Now()
	up()
	second.AwaitRedundancy()
	second.WaitNotesOnAllNodes(notes)
	if limit := second.MustSQL(second.PrimaryNode(), "SHOW max_prepared_transactions"); limit == "500" {
		tc.T.Error("the restored cluster has kept the generous limits of the replay")
	}
	tc.T.Logf("%q restored in %s", notes, time.Since(began).Round(100*time.Millisecond))
	return second
}

// ExampleTarget is the recovery target that the guide shows.
const ExampleTarget = "2026-12-17T05:59:00+01:00"

// RestoreLatest stops the cluster, and restores all that it has archived into the project "restored".
func RestoreLatest(p *DocShell) {
	p.T.Helper()
	p.Run("restore-stop")
	p.Run("restore-start", ExampleTarget, "latest")
}
