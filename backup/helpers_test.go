// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
)

var noon = time.Date(2026, 12, 24, 12, 0, 0, 0, time.UTC)

func basesFromDaysAgo(days ...int) (out []BaseBackup) {
	for _, d := range days { // so many days ago
		at := noon.Add(-time.Duration(d) * 24 * time.Hour)
		out = append(out, BaseBackup{ID: fmt.Sprint(d), Began: at.Add(-time.Hour), Ended: at, Start: cluster.Position{Timeline: 1, LSN: cluster.LSN(100-d) * tinySegment}})
		out[len(out)-1].End = out[len(out)-1].Start
	}
	return out
}

func archivedIn(lin lineage) walWait { return func() (lineage, error) { return lin, nil } }

// uploadSmallBase uploads a base backup with one file.
func uploadSmallBase(t *testing.T, repo *Repository, text string) BaseBackup {
	t.Helper()
	return uploadBaseWithFile(t, repo, "PG_VERSION", text)
}

// uploadBaseWithFile is uploadSmallBase for a file of any name.
func uploadBaseWithFile(t *testing.T, repo *Repository, name, text string) BaseBackup {
	t.Helper()
	b := BaseBackup{ID: "b", Start: cluster.Position{Timeline: 1, LSN: tinySegment}, End: cluster.Position{Timeline: 1, LSN: tinySegment + 8}}
	to := repo.newUploader(t.Context(), &b, nil, func(int64, int64) {})
	if err := sendOneFile(to, name, text, text); err != nil {
		t.Fatal(err)
	}
	return b
}

// sendOneFile sends a base backup whose manifest describes the file as if it held listed.
func sendOneFile(to basebackup.Sink, name, text, listed string) error {
	file, err := to.Archive(basebackup.Archive{Name: "base.tar"})
	if err != nil {
		return err
	}
	w := tar.NewWriter(file)
	w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(text))})
	io.WriteString(w, text)
	w.Close()
	if err := file.Close(); err != nil {
		return err
	}
	sum := hex.EncodeToString(binary.LittleEndian.AppendUint32(nil, crc32.Checksum([]byte(listed), castagnoli)))
	manifest, err := to.Manifest()
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(manifest, `{ "PostgreSQL-Backup-Manifest-Version": 1, "Files": [
{ "Path": %q, "Size": %d, "Last-Modified": "2026-12-24 00:00:00 GMT", "Checksum-Algorithm": "CRC32C", "Checksum": "%s" }], "WAL-Ranges": [] }`, name, len(listed), sum)
	return errors.Join(err, manifest.Close())
}

// newIdleArchiver returns an Archiver with an empty bucket, for data on which no server runs.
func newIdleArchiver(t *testing.T) *Archiver {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string][]byte{"global/pg_control": pgtest.ControlFile(5), "PG_VERSION": []byte("18\n")} {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, text, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return &Archiver{Cluster: "shop", Node: "pg2", DataDir: dir, Bucket: newMemBucket(), Log: slog.New(slog.DiscardHandler), Tell: func(cluster.Archive) {}}
}

// writeFirstSegment gives the data of newIdleArchiver one byte of WAL.
func writeFirstSegment(t *testing.T, dataDir string) {
	t.Helper()
	dir := filepath.Join(dataDir, "pg_wal")
	if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, "000000010000000000000000"), []byte{1}, 0o600)); err != nil {
		t.Fatal(err)
	}
}

// memBucket is an in-memory bucket that can be made unreachable.
type memBucket struct {
	mu          sync.Mutex
	objects     map[string][]byte
	sums        map[string]string
	unreachable bool
	at          time.Time // modification time of all objects
}

var errUnreachable = errors.New("the bucket is unreachable")

func newMemBucket() *memBucket {
	return &memBucket{objects: map[string][]byte{}, sums: map[string]string{}}
}

func (m *memBucket) Put(ctx context.Context, key string, r io.Reader, o bucket.Options) error {
	text, err := io.ReadAll(r)
	if err == nil {
		err = o.Turn.Wait(ctx)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case err != nil:
		return err
	case m.unreachable:
		return errUnreachable
	case o.Once && m.objects[key] != nil:
		return bucket.ErrExists
	}
	m.objects[key], m.sums[key] = text, o.Sum
	return nil
}

func (m *memBucket) Get(ctx context.Context, key string) (io.ReadCloser, bucket.Info, error) {
	i, err := m.Head(ctx, key)
	if err != nil {
		return nil, i, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return io.NopCloser(bytes.NewReader(m.objects[key])), i, nil
}

func (m *memBucket) Head(_ context.Context, key string) (bucket.Info, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.unreachable:
		return bucket.Info{}, errUnreachable
	case m.objects[key] == nil:
		return bucket.Info{}, bucket.ErrNotFound
	}
	return bucket.Info{Key: key, Size: int64(len(m.objects[key])), Sum: m.sums[key]}, nil
}

func (m *memBucket) List(_ context.Context, prefix string) (out []bucket.Info, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.unreachable {
		return nil, errUnreachable
	}
	for _, k := range slices.Sorted(maps.Keys(m.objects)) {
		if strings.HasPrefix(k, prefix) {
			out = append(out, bucket.Info{Key: k, Modified: m.at})
		}
	}
	return out, nil
}

func (m *memBucket) Delete(_ context.Context, keys ...string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.unreachable {
		return errUnreachable
	}
	for _, k := range keys {
		delete(m.objects, k)
	}
	return nil
}

func (m *memBucket) String() string { return "memory" }
