// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// The configuration files in a base backup are older than later changes, and may have a standby's own values. So a
// repository also holds each version of the cluster's configuration (PROTOCOL 21.8), in a folder that release 0.1.0
// does not look at. The repository is the cluster's folder in the bucket. Raft numbers the versions, the primary stores
// them, and a restore applies the one that was in force at its target time.

const (
	configFolder     = "config"
	configSuffix     = ".json" + zstdSuffix
	configTimeLayout = "20060102T150405.000Z"
	maxConfigJSON    = 32 * cluster.ConfigBytesMax // JSON may need six bytes for one
)

// storedVersion is what the key of a stored version says. Choosing one thus needs no reads, and works with damaged ones.
type storedVersion struct {
	version uint64
	at      int64 // Unix ms: when it was made, or copied by reencryptVersions
}

func (repo *Repository) configKey(c storedVersion) string { return repo.versionKey(configFolder, c) }

func (repo *Repository) versionKey(folder string, c storedVersion) string {
	return repo.key(folder, fmt.Sprintf("%010d-%s%s", c.version, time.UnixMilli(c.at).UTC().Format(configTimeLayout), configSuffix))
}

// versionsAmong returns the versions of a folder among some objects, oldest first.
func (repo *Repository) versionsAmong(folder string, objects []bucket.Info) (all []storedVersion) {
	for _, o := range objects {
		number, when, _ := strings.Cut(strings.TrimSuffix(path.Base(o.Key), configSuffix), "-")
		version, err := strconv.ParseUint(number, 10, 64)
		if err != nil {
			continue
		}
		at, err := time.Parse(configTimeLayout, when)
		if c := (storedVersion{version, at.UnixMilli()}); err == nil && repo.versionKey(folder, c) == o.Key {
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b storedVersion) int {
		return cmp.Or(cmp.Compare(a.version, b.version), cmp.Compare(a.at, b.at))
	})
	return all
}

func (repo *Repository) listConfigs(ctx context.Context) ([]storedVersion, error) {
	return repo.listVersions(ctx, configFolder)
}

func (repo *Repository) listVersions(ctx context.Context, folder string) ([]storedVersion, error) {
	objects, err := repo.bucket.List(ctx, repo.key(folder)+"/")
	return repo.versionsAmong(folder, objects), err
}

// versionInForce returns the index of the highest version that was made by a time, or -1. The zero time means the end.
// Clocks differ, so the times need not ascend.
func versionInForce(all []storedVersion, at time.Time) int {
	i := len(all) - 1
	for i >= 0 && !at.IsZero() && all[i].at > at.UnixMilli() {
		i--
	}
	return i
}

// expiredVersionKeys lists the versions that were replaced before any of the remaining base backups began.
func (repo *Repository) expiredVersionKeys(folder string, remaining []BaseBackup, objects []bucket.Info) (keys []string) {
	all := repo.versionsAmong(folder, objects)
	first := len(all)
	for _, b := range remaining {
		first = min(first, versionInForce(all, b.Began))
	}
	for _, c := range all[:max(first, 0)] {
		keys = append(keys, repo.versionKey(folder, c))
	}
	return keys
}

// storeConfigs stores those of the cluster's versions that the repository lacks. It goes from old to new, so any that
// precede the oldest stored one have expired.
func (repo *Repository) storeConfigs(ctx context.Context, versions []cluster.ConfigVersion) error {
	if len(versions) == 0 {
		return nil
	}
	stored, err := repo.listConfigs(ctx)
	if err != nil {
		return err
	}
	for _, v := range versions {
		c := storedVersion{v.Version, v.At}
		if slices.Contains(stored, c) || (len(stored) > 0 && v.Version < stored[0].version) {
			continue
		}
		if i := slices.IndexFunc(stored, func(s storedVersion) bool { return s.version == v.Version }); i >= 0 {
			if err := repo.requireCopy(ctx, stored[i], v); err != nil {
				return err
			}
			continue
		}
		text, err := json.Marshal(v)
		if err != nil {
			return err
		}
		if err := repo.putCompressed(ctx, repo.configKey(c), bytes.NewReader(text), bucket.Options{Once: true, Sum: checksum(text), Private: true}); err != nil {
			return err
		}
	}
	return nil
}

// requireCopy checks a stored version that has v's number but another time. Each encrypted base backup copies the
// version in force under its own time, and the original expires earlier. Anything else was written by another cluster.
func (repo *Repository) requireCopy(ctx context.Context, c storedVersion, v cluster.ConfigVersion) error {
	got, damage, err := repo.readConfig(ctx, c)
	if err == nil && damage == "" && (got.ID != v.ID || got.At != v.At) {
		return fmt.Errorf("%s in %s: %w", repo.configKey(c), repo.bucket, errForeignWriter)
	}
	return err
}

// readVersion reads a stored version. damage says why a retry would not help, and err why it failed this time.
func (repo *Repository) readVersion(ctx context.Context, key string, limit int64) (text []byte, damage string, err error) {
	r, info, err := repo.bucket.Get(ctx, key)
	if errors.Is(err, bucket.ErrNotFound) {
		return nil, "it has disappeared", nil
	}
	if err != nil {
		return nil, "", err
	}
	defer r.Close()
	// readWAL decompresses and verifies any small object.
	err = repo.readWAL(r, key, info.Sum, 0, func(r io.Reader) (err error) {
		text, err = io.ReadAll(io.LimitReader(r, limit))
		return err
	})
	if d := asDamage(err); d != nil {
		return nil, d.How, nil
	}
	if errors.Is(err, bucket.ErrNoKey) {
		return nil, bucket.ErrNoKey.Error(), nil
	}
	return text, "", err
}

func (repo *Repository) readConfig(ctx context.Context, c storedVersion) (v cluster.ConfigVersion, damage string, err error) {
	text, damage, err := repo.readVersion(ctx, repo.configKey(c), maxConfigJSON)
	// The error of the decoder could quote a secret.
	if valid := json.Unmarshal(text, &v) == nil && v.Version == c.version && v.Values != nil; err == nil && damage == "" && !valid {
		damage = "it does not hold that version of the configuration"
	}
	return v, damage, err
}

// Config returns the version of the cluster's configuration that was in force at the target time, or else the newest.
// It returns nil if the files of the base backup are the best there is. A damaged or missing version is no error, because
// the data matters more: warnings names it.
func (p *RestorePlan) Config(ctx context.Context) (v *cluster.ConfigVersion, warnings []string, err error) {
	// Line is the repository that is restored from, and Base the base backup.
	all, err := p.Line.listConfigs(ctx)
	if err != nil {
		return nil, nil, err
	}
	i := versionInForce(all, p.Time)
	if i >= 0 && i+1 < len(all) && all[i+1].version > all[i].version+1 {
		warnings = append(warnings, fmt.Sprintf("%s lacks the versions of the configuration between %d and %d, one of which may have been in force",
			p.Line.bucket, all[i].version, all[i+1].version))
	}
	// Versions from before the base backup are older than its files.
	for oldest := max(0, min(i, versionInForce(all, p.Base.Began))); i >= oldest; i-- {
		got, damage, err := p.Line.readConfig(ctx, all[i])
		if err != nil {
			return nil, nil, err
		}
		if damage == "" {
			return &got, warnings, nil
		}
		warnings = append(warnings, fmt.Sprintf("the object %s in %s is damaged or unreadable (%s)", p.Line.configKey(all[i]), p.Line.bucket, damage))
	}
	return nil, warnings, nil
}
