// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bounded"
)

// A bucket holds lines/ID.json for each repository, which is the index, and a folder ID with:
//
//	wal/             complete WAL segments and timeline history files
//	part/            pieces of the segment that is still being written
//	base/BACKUP/     the tar files and the manifest of a base backup
//	backups/         the description of each complete base backup; monthly/ and damaged/ have further ones
//	config/, store/  versions of the cluster's configuration and of its key-value store
//	*.json           who may write here, the name of the encryption key, and the results of checks

// Facts are the metadata of a repository. They are written once, with its first WAL.
type Facts struct {
	ID       string           `json:"id"`      // the key prefix of its objects
	Cluster  string           `json:"cluster"` // PGQUORUM_CLUSTER
	System   cluster.SystemID `json:"system,string"`
	Postgres int              `json:"postgres"` // major version
	Segment  uint32           `json:"segment"`  // wal_segment_size in bytes
	Began    time.Time        `json:"began"`
}

// Repository holds the base backups and WAL of one cluster in a bucket. A cluster that was bootstrapped again,
// force-recovered or restored gets a new one, so that clusters never mix even if they share a bucket (PROTOCOL 19.2).
type Repository struct {
	Facts
	bucket bucket.Bucket
}

// RepositoryID returns the ID, and key prefix, of a cluster's repository.
func RepositoryID(clusterID string, postgres int) string {
	return fmt.Sprintf("%.8s-%d", clusterID, postgres)
}

const (
	repositoryIndex = "lines/" // one metadata object per repository
	zstdSuffix      = ".zst"
)

func (repo *Repository) key(parts ...string) string {
	return path.Join(append([]string{repo.ID}, parts...)...)
}
func (repo *Repository) walKey(name string) string      { return repo.key("wal", name+zstdSuffix) }
func (repo *Repository) partialKey(name string) string  { return repo.key("part", name+zstdSuffix) }
func (repo *Repository) baseKey(id, file string) string { return repo.key("base", id, file+zstdSuffix) }

// Repositories returns all repositories in a bucket, oldest first.
func Repositories(ctx context.Context, b bucket.Bucket) ([]*Repository, error) {
	list, err := b.List(ctx, repositoryIndex)
	if err != nil {
		return nil, err
	}
	var out []*Repository
	for _, o := range list {
		repo := &Repository{bucket: b}
		if err := repo.readMetadata(ctx, o.Key); err != nil {
			return nil, err
		}
		out = append(out, repo)
	}
	if out, err = appendUnindexed(ctx, b, out); err != nil {
		return nil, err
	}
	slices.SortFunc(out, func(a, b *Repository) int { return a.Began.Compare(b.Began) })
	return out, nil
}

// appendUnindexed adds the repositories that have lost their entry in the index. Their base backups describe them too.
func appendUnindexed(ctx context.Context, b bucket.Bucket, all []*Repository) ([]*Repository, error) {
	folders, err := bucket.Folders(ctx, b)
	if err != nil {
		return nil, err
	}
	for _, id := range folders {
		ours, _ := path.Match(strings.Repeat("[0-9a-f]", 8)+"-[1-9][0-9]*", id) // see RepositoryID
		if !ours || slices.ContainsFunc(all, func(repo *Repository) bool { return repo.ID == id }) {
			continue
		}
		bases, err := (&Repository{Facts{ID: id}, b}).BaseBackups(ctx)
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(bases, func(b BaseBackup) bool { return b.Line.ID == id && b.Line.Segment != 0 }); i >= 0 {
			all = append(all, &Repository{bases[i].Line, b})
		}
	}
	return all, nil
}

func (repo *Repository) indexKey() string { return repositoryIndex + repo.ID + ".json" }

// openOrCreateRepository opens the repository that f describes, creating it if necessary.
func openOrCreateRepository(ctx context.Context, b bucket.Bucket, f Facts) (*Repository, error) {
	repo := &Repository{f, b}
	key := repo.indexKey()
	err := repo.writeJSON(ctx, key, f, true)
	if !errors.Is(err, bucket.ErrExists) {
		return repo, err
	}
	if err := repo.readMetadata(ctx, key); err != nil {
		return nil, err
	}
	if repo.System != f.System { // the same cluster and major version with other data, which needs its own folder
		return openOrCreateRepository(ctx, b, f.withSystemInID())
	}
	return repo, nil
}

// locateRepository is openOrCreateRepository without a write. The repository may not exist.
func locateRepository(ctx context.Context, b bucket.Bucket, f Facts) (*Repository, error) {
	repo := &Repository{f, b}
	if err := repo.readMetadata(ctx, repo.indexKey()); err != nil && !errors.Is(err, bucket.ErrNotFound) {
		return nil, err
	}
	if repo.System != f.System {
		return locateRepository(ctx, b, f.withSystemInID())
	}
	return repo, nil
}

// withSystemInID is for an upgrade that was rolled back and repeated: same version, different system.
func (f Facts) withSystemInID() Facts {
	f.ID = fmt.Sprintf("%s-%08x", f.ID, uint32(f.System))
	return f
}

// readMetadata loads Facts from key.
func (repo *Repository) readMetadata(ctx context.Context, key string) error {
	err := readJSON(ctx, repo.bucket, key, &repo.Facts)
	if err == nil && (repo.ID == "" || repo.Segment == 0) {
		err = corruptMetadata(repo.bucket, key, errors.New("it describes no cluster"))
	}
	return err
}

// maxMetadata bounds a JSON or history file in a bucket, which others may have written.
const maxMetadata = 16 << 20

func readJSON(ctx context.Context, b bucket.Bucket, key string, into any) error {
	r, _, err := b.Get(ctx, key)
	if err != nil {
		return err
	}
	text, err := bounded.ReadAll(r, maxMetadata)
	if err = errors.Join(err, r.Close()); err != nil {
		return fmt.Errorf("read %s in %s: %w", key, b, err)
	}
	if err := json.Unmarshal(text, into); err != nil {
		return corruptMetadata(b, key, err)
	}
	return nil
}

// corruptMetadata is the error for an unreadable metadata object. None is ever skipped: retention would delete the
// files of a base backup without metadata, and a restore might pick the wrong cluster.
func corruptMetadata(b bucket.Bucket, key string, why error) error {
	return fmt.Errorf("the metadata object %s in %s is damaged (%w): put it back if you have it, "+
		"or see docs/guides/backup.md#troubleshoot-backups", key, b, why)
}

// writeJSON stores a metadata object. With once, it returns bucket.ErrExists rather than overwrite.
func (repo *Repository) writeJSON(ctx context.Context, key string, v any, once bool) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return repo.bucket.Put(ctx, key, bytes.NewReader(text), bucket.Options{Once: once, Size: int64(len(text))})
}

// exists reports whether an object exists.
func (repo *Repository) exists(ctx context.Context, key string) (bool, error) {
	_, err := repo.bucket.Head(ctx, key)
	if errors.Is(err, bucket.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// listWAL returns the names of the complete segments and history files.
func (repo *Repository) listWAL(ctx context.Context) ([]string, error) {
	names, _, err := repo.listFolder(ctx, "wal")
	return names, err
}

// listFolder returns the WAL file names in a folder, and when its last segment was written.
func (repo *Repository) listFolder(ctx context.Context, folder string) (names []string, last time.Time, err error) {
	list, err := repo.bucket.List(ctx, repo.key(folder)+"/")
	names, last = walNames(list)
	return names, last, err
}

func walNames(list []bucket.Info) (names []string, last time.Time) {
	for _, o := range list {
		names = append(names, walName(o.Key))
		if o.Modified.After(last) && !strings.HasSuffix(o.Key, ".history"+zstdSuffix) { // history files hold no commits
			last = o.Modified
		}
	}
	return slices.Compact(names), last
}

// walName returns the name of the WAL file that an object holds, or holds a piece of.
func walName(key string) string {
	name := strings.TrimSuffix(path.Base(key), zstdSuffix)
	if offsets := path.Ext(name); strings.Contains(offsets, "-") && path.Base(path.Dir(key)) == "part" {
		return strings.TrimSuffix(name, offsets)
	}
	return name
}

// putCompressed compresses and stores an object. With o.Once, an existing object must have the same checksum, as after
// a retry or a failover. Other content under that name can only be another cluster's, and gives errForeignWriter.
func (repo *Repository) putCompressed(ctx context.Context, key string, r io.Reader, o bucket.Options) error {
	compressed := compress(r)
	defer compressed.Close()
	err := repo.bucket.Put(ctx, key, compressed, o)
	if errors.Is(err, bucket.ErrContended) {
		return fmt.Errorf("%w: %w", err, errForeignWriter)
	}
	if !errors.Is(err, bucket.ErrExists) {
		return err
	}
	have, err := repo.bucket.Head(ctx, key)
	if err == nil && have.Sum == "" { // a copied bucket may have lost the checksums
		have.Sum, err = repo.objectChecksum(ctx, key)
	}
	if err == nil && have.Sum != o.Sum {
		err = fmt.Errorf("%s in %s: %w", key, repo.bucket, errForeignWriter)
	}
	return err
}

func (repo *Repository) objectChecksum(ctx context.Context, key string) (string, error) {
	r, _, err := repo.bucket.Get(ctx, key)
	if err != nil {
		return "", err
	}
	defer r.Close()
	crc := crc32.New(castagnoli)
	err = repo.readWAL(r, key, "", 0, func(text io.Reader) error {
		_, err := io.Copy(crc, text)
		return err
	})
	return hexSum(crc.Sum32()), err
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(text []byte) string { return hexSum(crc32.Checksum(text, castagnoli)) }

func hexSum(sum uint32) string { return strconv.FormatUint(uint64(sum), 16) }
