// SPDX-License-Identifier: Apache-2.0

package indexcheck

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/versions"
)

// Some extensions do not write their indexes to the WAL. A standby then has such an index in its catalog, but not its
// content, and after a promotion the index is "stale" until it is rebuilt (PROTOCOL 8.6.a). Postgres does not know
// that.
//
// So a primary records its data's "origin", which changes whenever the data has replayed another server's WAL. When it
// finds another origin, it lists the files of all such indexes. A rebuilt index has another file, and so drops out. An
// epoch is the reign of one primary.

// origin says when a primary's data last came from another server.
type origin struct {
	Cluster     string        `json:"cluster"`               // changes with a recovery, and when a standby cluster is promoted
	Predecessor cluster.Epoch `json:"predecessor,omitempty"` // see Job; zero again once the state has forgotten that epoch
	Backup      string        `json:"backup,omitempty"`      // the checksum of the label of the last restore, clone or rewind
}

// replayedSince reports whether the data has taken in another server's WAL since it had the old origin.
func (o origin) replayedSince(old origin) bool {
	otherCluster := old.Cluster != "" && o.Cluster != old.Cluster
	otherBackup := o.Backup != "" && o.Backup != old.Backup
	return otherCluster || otherBackup || o.Predecessor > old.Predecessor
}

// staleRecord is what a primary remembers between checks.
type staleRecord struct {
	Origin  origin   `json:"origin"`
	Files   []string `json:"files,omitempty"`   // of the indexes that came from there; any REINDEX gives an index another
	Failure string   `json:"failure,omitempty"` // of the last rebuild
}

// extensionIndexesSQL lists the indexes whose access method belongs to the extension whose name follows.
const extensionIndexesSQL = `SELECT c.oid::text, c.oid::regclass::text, pg_relation_filepath(c.oid), pg_relation_size(c.oid)::text FROM pg_extension e
	JOIN pg_depend d ON refclassid = 'pg_extension'::regclass AND refobjid = e.oid AND classid = 'pg_am'::regclass
	JOIN pg_class c ON c.relam = d.objid AND c.relkind = 'i' AND c.relpersistence = 'p'
	JOIN pg_index ON indexrelid = c.oid AND indisvalid WHERE e.extname = `

// Stale names a primary's indexes that standbys lack, and that it has not built itself (PROTOCOL 8.6.a). If requested, it
// rebuilds them first. Params.File must not be that of Check.
func Stale(ctx context.Context, p Params, dataDir string, found *versions.Findings) (string, error) {
	if p.Epoch == 0 {
		return "", nil
	}
	var all []index
	for _, e := range found.Unreplicated {
		rows, err := p.Ask(ctx, e.DB, extensionIndexesSQL+conf.QuoteLiteral(e.Name)+" ORDER BY c.oid")
		if err != nil {
			return "", fmt.Errorf("list the indexes of %s in database %s: %w", e.Name, e.DB, err)
		}
		for _, r := range rows {
			size, _ := strconv.ParseInt(r[3], 10, 64)
			all = append(all, index{db: e.DB, oid: r[0], name: r[1], file: r[2], size: size})
		}
	}
	record, err := updateStaleRecord(p, dataDir, all)
	if len(all) == 0 {
		return "", nil // a full disk must not fail the check of a cluster without such indexes
	}
	if err != nil {
		return "", fmt.Errorf("record which indexes came from another server: %w", err)
	}
	return rebuildStale(ctx, p, all, record)
}

func rebuildStale(ctx context.Context, p Params, all []index, record staleRecord) (string, error) {
	c := check{Params: p}
	for _, i := range all {
		var err error
		switch stale := slices.Contains(record.Files, i.file); {
		case stale && p.Rebuild:
			var v Verdict
			// A successful rebuild updates i.file. A failed one leaves its reason in v.Why.
			if err = c.rebuild(ctx, &i, &v); err == nil && v.Why != "" {
				record.Failure = v.Why
				err = record.save(p.File)
			}
		case len(record.Files) > 0: // a rebuild may have been interrupted
			err = c.dropInvalidIndexes(ctx, i)
		}
		if err != nil {
			return "", err
		}
		if slices.Contains(record.Files, i.file) {
			c.suspect = append(c.suspect, i)
		}
	}
	if len(c.suspect) > 0 && record.Failure != "" {
		return c.describeSuspects() + lastFailure + record.Failure, nil
	}
	// suspect has the indexes that are still stale. invalidLeft means that an invalid index from a rebuild has yet to
	// be dropped, for which the list is kept.
	if finished := len(c.suspect) == 0 && !c.invalidLeft; finished && len(record.Files) > 0 {
		return "", staleRecord{Origin: record.Origin}.save(p.File)
	}
	return c.describeSuspects(), nil
}

// updateStaleRecord returns the record, in which all indexes become stale if the data has a new origin.
func updateStaleRecord(p Params, dataDir string, all []index) (record staleRecord, err error) {
	// Predecessor is the last epoch in which another volume was the primary.
	now := origin{Cluster: p.Cluster, Predecessor: p.Predecessor}
	if label, err := os.ReadFile(filepath.Join(dataDir, "backup_label.old")); err == nil {
		now.Backup = fmt.Sprintf("%x", sha256.Sum256(label))
	} else if !errors.Is(err, fs.ErrNotExist) {
		return record, err
	}
	text, err := os.ReadFile(p.File)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return record, err
	}
	switch damaged := err == nil && json.Unmarshal(text, &record) != nil; {
	case damaged || now.replayedSince(record.Origin):
		record = staleRecord{}
		for _, i := range all {
			record.Files = append(record.Files, i.file)
		}
	case now == record.Origin:
		return record, nil
	}
	record.Origin = now
	return record, record.save(p.File)
}

func (r staleRecord) save(path string) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return durable.WriteFile(path, text)
}
