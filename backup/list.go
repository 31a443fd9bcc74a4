// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// This is the output of pgquorum backups, as text or JSON. It is read from the bucket alone, so it works when no node
// is left. A bucket has one folder for each cluster, and another after each restore or major upgrade. The code calls
// such a folder a repository, and the JSON a line.

const listTimeLayout = "2006-01-02 15:04:05Z07:00"

// Catalog is what can be restored from a bucket. Its JSON is output of pgquorum backups --json, so keys are only added.
type Catalog struct {
	Address string        `json:"address"`
	Lines   []CatalogLine `json:"lines"` // oldest first
	Stored  int64         `json:"stored_bytes"`
}

// CatalogLine is what can be restored from one repository.
type CatalogLine struct {
	ID       string    `json:"id"` // as in PGQUORUM_RESTORE=<id>@latest
	Cluster  string    `json:"cluster"`
	Postgres int       `json:"postgres"`
	Since    time.Time `json:"since"`

	// The window for point-in-time recovery. It is absent without a base backup, or if an object is missing.
	From    time.Time `json:"restorable_from,omitzero"`
	To      time.Time `json:"restorable_to,omitzero"`
	Missing string    `json:"missing_object,omitempty"` // nothing after it can be restored

	// The current key, by the end of its public key. Both are absent if the line is not encrypted, and the time also
	// while unencrypted objects are still being written.
	Key            string    `json:"key,omitempty"`
	EncryptedSince time.Time `json:"encrypted_since,omitzero"`
	KeyMissing     bool      `json:"key_missing,omitempty"` // PGQUORUM_BACKUP_KEY lacks it

	Stored    int64 `json:"stored_bytes"` // of all its objects
	StoredWAL int64 `json:"stored_wal_bytes"`

	Monthly []CatalogMonthly `json:"monthly_backups,omitempty"`      // oldest first
	Bases   []CatalogBase    `json:"base_backups"`                   // oldest first
	Damaged []CatalogBase    `json:"damaged_base_backups,omitempty"` // they have damaged pages, so a restore prefers any other
}

// CatalogBase is one base backup.
type CatalogBase struct {
	ID     string    `json:"id"`
	Node   string    `json:"node"`
	Began  time.Time `json:"began"`
	Bytes  int64     `json:"bytes"`
	Stored int64     `json:"stored_bytes"`
	Key    string    `json:"key,omitempty"` // absent if it is not encrypted, or from release 0.2.0

	KeyMissing bool `json:"key_missing,omitempty"` // PGQUORUM_BACKUP_KEY has the line's current key, but not one for this backup or its WAL
}

// CatalogMonthly is a base backup that outlives the recovery window.
type CatalogMonthly struct {
	CatalogBase
	Target  string `json:"target"` // the recovery target that restores it
	Missing string `json:"missing_object,omitempty"`
}

func (b BaseBackup) catalogEntry() CatalogBase {
	return CatalogBase{b.ID, b.Node, b.Began.UTC().Truncate(time.Second), b.Bytes, b.Stored, b.Key, false}
}

func totalSize(objects []bucket.Info) (bytes int64) {
	for _, o := range objects {
		bytes += o.Size
	}
	return bytes
}

// ReadCatalog lists what can be restored from a bucket.
func ReadCatalog(ctx context.Context, b bucket.Bucket) (Catalog, error) {
	c := Catalog{Address: b.String(), Lines: []CatalogLine{}}
	lines, err := Repositories(ctx, b)
	if err != nil {
		return c, err
	}
	for _, repo := range lines {
		s, err := repo.loadInventory(ctx)
		if err != nil {
			return c, err
		}
		k, err := repo.readKeyRecord(ctx)
		if err != nil {
			return c, err
		}
		var check encryptionCheck
		if err := check.update(ctx, s.listing, k, time.Now()); err != nil {
			return c, err
		}
		damaged, errDamaged := s.describedIn(ctx, damagedFolder)
		monthly, errMonthly := s.describedIn(ctx, monthlyFolder)
		if err := cmp.Or(errDamaged, errMonthly); err != nil {
			return c, err
		}
		test, _, _ := s.readListed[restoreTest](ctx, repo.restoreTestKey()) // no restore needs it, and the audit reports its damage
		line := repo.catalogLine(s, test)
		for _, b := range damaged {
			line.Damaged = append(line.Damaged, b.catalogEntry())
		}
		for _, b := range monthly {
			line.Monthly = append(line.Monthly, CatalogMonthly{b.catalogEntry(), monthlyPrefix + b.month(), s.lacks(b)})
		}
		line.Key, line.EncryptedSince, line.KeyMissing = k.ID, check.since, repo.requireKey(k) != nil
		if err := line.markUndecryptable(ctx, s, k); err != nil {
			return c, err
		}
		c.Lines, c.Stored = append(c.Lines, line), c.Stored+line.Stored
	}
	return c, nil
}

// markUndecryptable allows for a missing earlier key. A reader without the current one is shown what the keys would restore.
func (l *CatalogLine) markUndecryptable(ctx context.Context, s inventory, current keyRecord) error {
	if l.KeyMissing {
		return nil
	}
	u, err := new(keyCheck).run(ctx, s, current)
	if err != nil {
		return err
	}
	for i, b := range l.Bases {
		l.Bases[i].KeyMissing = slices.Contains(u.bases, b.ID)
	}
	for i, b := range l.Monthly {
		l.Monthly[i].KeyMissing = slices.Contains(u.monthly, b.ID)
	}
	l.From = u.limitWindow(l.From)
	if l.From.IsZero() || l.To.Before(l.From) {
		l.To = l.From
	}
	return nil
}

func (b CatalogBase) keyNote() string {
	if b.KeyMissing {
		return "; PGQUORUM_BACKUP_KEY LACKS A KEY for it"
	}
	return ""
}

func (repo *Repository) catalogLine(s inventory, test restoreTest) CatalogLine {
	second := func(t time.Time) time.Time { return t.UTC().Truncate(time.Second) }
	line := CatalogLine{ID: repo.ID, Cluster: repo.Cluster, Postgres: repo.Postgres, Since: second(repo.Began),
		Bases: []CatalogBase{}, Stored: totalSize(s.objects), StoredWAL: totalSize(s.folder("wal")) + totalSize(s.folder("part"))}
	for _, b := range s.bases {
		line.Bases = append(line.Bases, b.catalogEntry())
	}
	line.Missing = s.missingObject()
	if line.Missing == "" && len(s.bases) > 0 {
		line.From = second(test.limitWindow(nextSecond(recoverableSince(s.names, s.lineage, s.bases, s.lineage.endOf(s.names))), s.bases))
		line.To = second(s.last)
		if line.To.Before(line.From) || line.From.IsZero() { // no writes since, or no window
			line.To = line.From
		}
	}
	return line
}

// PrintCatalog writes a list of what can be restored from a bucket.
func PrintCatalog(ctx context.Context, w io.Writer, b bucket.Bucket) error {
	c, err := ReadCatalog(ctx, b)
	for _, line := range c.Lines { // also those before a damaged one
		line.print(w)
	}
	if err != nil {
		return err
	}
	if len(c.Lines) == 0 {
		_, err = fmt.Fprintf(w, "There are no backups in %s.\n", b)
		return err
	}
	if len(c.Lines) > 1 {
		fmt.Fprintf(w, "%s stored in all folders\n", bytesize.Format(c.Stored))
	}
	which := ""
	if len(c.Lines) > 1 {
		which = "<id>@"
	}
	_, err = fmt.Fprintf(w, "\nTo go back, use pgquorum restore --at or pgquorum dump --at.\n"+
		"For a lost cluster, move any volumes aside, and start the nodes with PGQUORUM_RESTORE=%slatest, "+
		"or a time in place of latest.\nIn a swapped project, init --restore takes that value.\n", which)
	return err
}

func (l CatalogLine) print(w io.Writer) {
	fmt.Fprintf(w, "%s: cluster %s, Postgres %d, since %s\n", l.ID, l.Cluster, l.Postgres, l.Since.Format(listTimeLayout))
	switch {
	case len(l.Bases) == 0 && l.Missing != "":
		fmt.Fprintf(w, "  the object %s is missing: nothing can be restored\n", l.Missing)
	case len(l.Bases) == 0:
		fmt.Fprintln(w, "  no complete base backup yet: nothing can be restored")
	case l.Missing != "":
		fmt.Fprintf(w, "  the object %s is missing: nothing after it can be restored\n", l.Missing)
	case l.Bases[len(l.Bases)-1].KeyMissing:
		fmt.Fprintln(w, "  the newest base backup cannot be restored with these keys")
	case l.From.IsZero():
		fmt.Fprintln(w, "  the newest base backup has failed its restore test")
	default:
		fmt.Fprintf(w, "  restorable from %s to %s\n", l.From.Format(listTimeLayout), l.To.Format(listTimeLayout))
	}
	for _, b := range l.Bases {
		fmt.Fprintf(w, "  base backup of %s by %s: %s, %s stored%s\n", b.Began.Format(listTimeLayout), b.Node,
			bytesize.Format(b.Bytes), bytesize.Format(b.Stored), b.keyNote())
	}
	for _, b := range l.Damaged {
		fmt.Fprintf(w, "  DAMAGED base backup of %s by %s, a last resort: %s/%s.json\n", b.Began.Format(listTimeLayout), b.Node, damagedFolder, b.ID)
	}
	for _, b := range l.Monthly {
		state := bytesize.Format(b.Stored) + " stored"
		if b.Missing != "" {
			state = "UNUSABLE without the object " + b.Missing
		} else if b.Key != "" && b.Key != l.Key {
			state += ", with the key whose public key ends with " + b.Key
		}
		fmt.Fprintf(w, "  %s is the base backup of %s: %s\n", b.Target, b.Began.Format(listTimeLayout), state+b.keyNote())
	}
	fmt.Fprintf(w, "  %s stored in all, of which %s is WAL\n", bytesize.Format(l.Stored), bytesize.Format(l.StoredWAL))
	switch {
	case l.Key == "" && len(l.Bases) > 0 && l.Bases[len(l.Bases)-1].Key != "":
		fmt.Fprintf(w, "  partly encrypted: a restore needs the key whose public key ends with %s\n", l.Bases[len(l.Bases)-1].Key)
	case l.Key == "" && len(l.Bases) == 0 && l.StoredWAL == 0:
		fmt.Fprintln(w, "  encryption is unknown until the first upload")
	case l.Key == "":
		fmt.Fprintln(w, "  not encrypted")
	case l.KeyMissing:
		fmt.Fprintf(w, "  encrypted, and PGQUORUM_BACKUP_KEY LACKS THE KEY: a restore needs the one whose public key ends with %s\n", l.Key)
	case l.EncryptedSince.IsZero():
		fmt.Fprintf(w, "  partly encrypted: a node has just written without the key whose public key ends with %s\n", l.Key)
	default:
		fmt.Fprintf(w, "  encrypted since %s, with the key whose public key ends with %s\n", l.EncryptedSince.Format(listTimeLayout), l.Key)
	}
}
