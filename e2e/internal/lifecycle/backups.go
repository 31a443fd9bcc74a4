// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// restorable reports whether the status claims that. Release 0.2.0 does whenever it names a base backup.
func restorable(b *status.Backups) bool {
	return b != nil && (b.Restorable == "yes" || (b.Restorable == "" && b.Last != ""))
}

// newestObject returns the path of the last object written that matches a pattern in any cluster's folder, or "".
func (w *world) newestObject(pattern string) string {
	paths, _ := filepath.Glob(filepath.Join(w.options.BackupDir, "*", pattern))
	return slices.MaxFunc(append(paths, ""), func(a, b string) int { return modified(a).Compare(modified(b)) })
}

// listed returns what pgquorum backups says of the folder that was written last. It is empty if there is none.
func (w *world) listed(ctx context.Context, node string) (line backup.CatalogLine) {
	res, _ := w.pgquorum(ctx, node, "backups --json")
	var listing struct{ Locations []backup.Catalog }
	if json.Unmarshal([]byte(res.Stdout), &listing) == nil && len(listing.Locations) > 0 && len(listing.Locations[0].Lines) > 0 {
		line = slices.MaxFunc(listing.Locations[0].Lines, func(a, b backup.CatalogLine) int {
			return cmp.Or(a.To, a.Since).Compare(cmp.Or(b.To, b.Since))
		})
	}
	return line
}

// lagSlack covers the rounding of the lag to seconds, and the age of the report that has it.
const lagSlack = 3 * time.Second

// tryRestore restores the end of the claimed period, and the moment of the last loss if that lies within it.
func (w *world) tryRestore(ctx context.Context) (made bool, err error) {
	var d status.Doc
	var since, until time.Time
	err = w.Poll(ctx, "a claimed period that is not empty", func(ctx context.Context) (err error) {
		now := time.Now()
		if d, err = w.primaryStatus(ctx); err != nil || !restorable(d.Backups) {
			return err
		}
		since, err = time.Parse(time.RFC3339, d.Backups.Since)
		until = now.Add(-time.Duration(d.Backups.BehindS)*time.Second - lagSlack)
		return cmp.Or(err, harness.ErrorIf(until.Sub(since) < time.Second, "it begins at "+d.Backups.Since))
	})
	if err != nil || !restorable(d.Backups) {
		return false, err
	}
	store, err := w.copyStore()
	if err != nil {
		return false, err
	}
	line := w.listed(ctx, d.Primary)
	if len(line.Bases) == 0 {
		return true, errors.New("pgquorum backups lists no base backup")
	}
	for _, limit := range []time.Time{until, w.lostAt} {
		if at := w.beforeCommit(limit); at.After(since) && at.Before(until) && err == nil {
			made, err = true, w.restoreBeside(ctx, store, line.ID, at)
		}
	}
	if err == nil {
		w.lostAt = time.Time{}
	}
	return made, err
}

// beforeCommit returns the start of the last write that was acknowledged by then: a restore needs a commit after its target.
func (w *world) beforeCommit(limit time.Time) (at time.Time) {
	for _, a := range w.Ledger.Snapshot() {
		if a.Outcome == ledger.Acknowledged && a.Done.Before(limit) && a.Start.After(at) {
			at = a.Start
		}
	}
	return at
}

// copyStore keeps later uploads from helping a restore. It goes by name, so it finds WAL that moves from part/ to wal/.
func (w *world) copyStore() (string, error) {
	dir := w.T.TempDir()
	return dir, walkFiles(w.options.BackupDir, func(path string) error {
		to := dir + strings.TrimPrefix(path, w.options.BackupDir)
		return cmp.Or(os.MkdirAll(filepath.Dir(to), 0o755), os.Link(path, to))
	})
}

// restoreBeside restores into a node of its own, and compares its rows with the ledger.
func (w *world) restoreBeside(ctx context.Context, store, id string, at time.Time) error {
	target := id + "@" + at.UTC().Format("2006-01-02T15:04:05.000000Z")
	w.say("  restoring " + target)
	node, err := docker.Start(ctx, docker.Options{
		Image: w.image, Name: w.Slot.Name + "-restore", Label: harness.OwnLabel,
		Flags: []string{"--hostname", "beside", "-v", store + ":/backup:ro", "-p", "127.0.0.1::5432"},
		Env: []string{
			"PGQUORUM_PEERS=beside", "PGQUORUM_SECRET=" + w.key, "POSTGRES_PASSWORD=unused", "PGQUORUM_ALLOW_EPHEMERAL=1",
			keyVariable + "=" + w.key, "PGQUORUM_RESTORE_FROM=" + storeAddress, "PGQUORUM_RESTORE=" + target,
		},
	})
	if err != nil {
		return err
	}
	defer node.Remove(context.WithoutCancel(ctx))
	rows, err := w.restoredRows(ctx, node)
	if err != nil {
		log, _ := node.Logs(ctx)
		return fmt.Errorf("restore %s: %w\n%s", target, err, log[max(0, len(log)-3000):])
	}
	history := slices.DeleteFunc(w.Ledger.Snapshot(), func(a ledger.Attempt) bool { return a.Start.After(at) })
	for i, a := range history {
		if a.Done.After(at) {
			history[i].Outcome = ledger.Unknown
		}
	}
	return ledger.Check(history, rows).Err()
}

func (w *world) restoredRows(ctx context.Context, node docker.Container) (rows []ledger.Key, err error) {
	address, err := node.Addr(ctx, "5432")
	password, errPassword := w.Password()
	if err = cmp.Or(err, errPassword); err != nil {
		return nil, err
	}
	err = w.Poll(ctx, "the restored node to serve", func(ctx context.Context) error {
		c, err := pgx.Connect(ctx, "postgresql://postgres:"+password+"@"+address+"/postgres?target_session_attrs=primary&connect_timeout=10")
		if err != nil {
			return err
		}
		defer c.Close(ctx)
		rows, err = w.Ledger.StoredAt(ctx, c)
		return err
	})
	return rows, err
}

// uploadWait is several intervals between two uploads of WAL. A node without the key may upload nothing.
const uploadWait = 30 * time.Second

// tryEncryption reads every object with data that was stored after the time that the status or pgquorum backups names.
func (w *world) tryEncryption(ctx context.Context) (made bool, err error) {
	_, d, err := w.observe(ctx, nil)
	if err != nil || len(w.having(keyVariable)) == 0 {
		return false, err
	}
	since := w.listed(ctx, w.having(keyVariable)[0]).EncryptedSince
	if d.Backups != nil {
		if at, err := time.Parse(time.RFC3339, d.Backups.EncryptedSince); err == nil && (since.IsZero() || at.Before(since)) {
			since = at
		}
	}
	if since.IsZero() {
		return false, nil
	}
	soon, cancel := context.WithTimeout(ctx, uploadWait)
	defer cancel()
	_ = w.Poll(soon, "WAL from after that", func(context.Context) error {
		return harness.ErrorIf(modified(w.newestObject("part/*.zst")).Before(since), "there is none")
	})
	return true, walkFiles(w.options.BackupDir, func(path string) error {
		hasData := strings.Contains(path, ".zst") && !strings.Contains(path, ".history") && filepath.Ext(path) != ".sum"
		if !hasData || modified(path).Before(since) {
			return nil
		}
		object, err := os.ReadFile(path)
		if err == nil && len(object) > 0 && !bytes.HasPrefix(object, []byte("age-encryption.org/")) {
			err = fmt.Errorf("%s is readable, and was stored %s after that time", strings.TrimPrefix(path, w.options.BackupDir), modified(path).Sub(since))
		}
		return err
	})
}

// RestoreCluster loses no row, because the last primary archives all its WAL when it stops.
func (w *world) RestoreCluster(ctx context.Context) error {
	restoring := w.options
	restoring.Env = map[string]string{"PGQUORUM_RESTORE": w.listed(ctx, w.PrimaryNode()).ID + "@latest", backupVariable: storeAddress} // a witness needs both too
	_, err := w.Compose(ctx, "stop")
	for _, dir := range w.options.Volumes {
		err = errors.Join(err, emptyDirectory(dir))
	}
	if err = cmp.Or(err, w.UpWithOptions(ctx, restoring, w.Nodes()...)); err != nil {
		return err
	}
	if err := w.Redundant(ctx); err != nil {
		return err
	}
	return w.NoLoss(ctx)
}

func (w *world) RestoreTable(context.Context) error { return w.BringTableBack() }

func (w *world) RestoreAndUndo(ctx context.Context) error {
	if err := w.GoBackAndForth(w.AllClaims); err != nil {
		return err
	}
	return w.NoLoss(ctx)
}
