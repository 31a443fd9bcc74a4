// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// Requests to a bucket are slow and cost money. So a repository, the folder with a cluster's backups, is listed once,
// and questions about it are answered from that listing. backups/ has the description of each complete base backup,
// base/ their files, wal/ the complete segments, and part/ what there is of the unfinished one. Descriptions and other
// JSON objects are read again only if their size or time has changed since the previous listing.

// listing is the objects of a repository. A cluster may be archiving meanwhile, but keys are listed in order, and so show no
// false loss: backups/ precedes base/, which is written before it, and part/ precedes wal/, which replaces it.
type listing struct {
	repo    *Repository
	objects []bucket.Info // sorted by key

	read, earlier map[objectVersion]json.RawMessage // the metadata read through this listing, and the one before
}

// objectVersion changes when an object is written again.
type objectVersion struct {
	key            string
	size, modified int64
}

func versionOf(o bucket.Info) objectVersion {
	return objectVersion{o.Key, o.Size, o.Modified.UnixNano()}
}

// list takes one request per thousand objects. earlier is listing.read of the last time, or nil.
func (repo *Repository) list(ctx context.Context, earlier map[objectVersion]json.RawMessage) (listing, error) {
	objects, err := repo.bucket.List(ctx, repo.ID+"/")
	return listing{repo, objects, map[objectVersion]json.RawMessage{}, earlier}, err
}

func (l listing) search(key string) (int, bool) {
	return slices.BinarySearchFunc(l.objects, key, func(o bucket.Info, key string) int { return strings.Compare(o.Key, key) })
}

func (l listing) has(key string) bool {
	_, found := l.search(key)
	return found
}

func (l listing) folder(name string) []bucket.Info {
	from, _ := l.search(l.repo.key(name) + "/")
	to, _ := l.search(l.repo.key(name) + "0") // the character after the slash
	return l.objects[from:to]
}

// readListed returns a metadata object, or the zero value if there is none. An unchanged one costs no request.
func (l listing) readListed[T any](ctx context.Context, key string) (v T, found bool, err error) {
	i, found := l.search(key)
	if !found {
		return v, false, nil
	}
	version := versionOf(l.objects[i])
	text, known := l.earlier[version]
	if !known {
		err = readJSON(ctx, l.repo.bucket, key, &text)
	}
	if errors.Is(err, bucket.ErrNotFound) {
		return v, false, nil
	}
	if err != nil {
		return v, false, err
	}
	if err := json.Unmarshal(text, &v); err != nil {
		return v, false, corruptMetadata(l.repo.bucket, key, err)
	}
	l.read[version] = text
	return v, true, nil
}

// baseBackups returns all that are described, oldest first.
func (l listing) baseBackups(ctx context.Context) ([]BaseBackup, error) {
	return l.describedIn(ctx, "backups")
}

func (l listing) describedIn(ctx context.Context, folder string) (all []BaseBackup, err error) {
	for _, o := range l.folder(folder) {
		b, found, err := l.readListed[BaseBackup](ctx, o.Key)
		if err != nil {
			return nil, err
		}
		if found {
			all = append(all, b)
		}
	}
	return sortByAge(time.Now(), all), nil
}

// missingFile returns the key of an object that a base backup has lost, or "".
func (l listing) missingFile(b BaseBackup) string {
	for _, a := range b.Archives {
		keys := []string{l.repo.baseKey(b.ID, manifestFile)}  // no archive is read without it
		for n := 0; n < a.Parts && n <= len(l.objects); n++ { // a damaged description may claim any number
			keys = append(keys, l.repo.tarKey(b.ID, a.Name, n))
		}
		if i := slices.IndexFunc(keys, func(key string) bool { return !l.has(key) }); i >= 0 {
			return keys[i]
		}
	}
	return ""
}
