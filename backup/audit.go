// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// Any object in the bucket may vanish, through a lifecycle rule or by mistake. So the primary that writes the backups
// does not report what it has stored, but what it has lately found. That is an audit (PROTOCOL 19.17):
//
//  1. Note how far the shipper, which uploads the WAL, has come. All that must be in a later listing.
//  2. List the repository, the cluster's folder in the bucket, and derive from that alone what can be restored.
//  3. Store again what is lost and this node still has, and list once more.
//
// Whatever stays lost shortens the reported recovery window, or makes the scheduler order a base backup.

const (
	auditInterval = 15 * time.Minute
	// auditAgain follows a loss, because a deletion may still be under way, and the first audit, because the last primary
	// may still be sending.
	auditAgain = time.Minute
	auditRetry = 10 * time.Second
)

// shipped is what the writer's shipper has stored.
type shipped struct {
	sent          cluster.LSN // the end of the archived WAL
	config, store uint64      // the newest versions of the configuration and of the key-value store
}

// findings are the result of an audit.
type findings struct {
	bases    []BaseBackup // those that have all their files
	lostFile string       // an object that the newest base backup has lost
	gap      cluster.LSN  // the first missing segment after the last of bases; zero: none
	missing  string       // the first object that a restore of the newest commits lacks
	since    time.Time    // the start of the window for point-in-time recovery; zero: there is none
	lastTest restoreTest
	keyUsed  keyRecord // the encryption key that the repository names

	undecryptable undecryptable // since does not allow for it: no object is lost

	lostTail bool // the partial segment, which any new base backup needs too
	reship   bool // the shipper has something to store again
}

// judge compares a repository with what was stored there before it was listed.
func judge(s inventory, want shipped, config []cluster.ConfigVersion) findings {
	f := findings{bases: s.bases, lostFile: s.lostFile, missing: s.lostFile}
	tail, sent := s.lineage.segmentName(s.lineage.segmentNo(want.sent)), int64(uint64(want.sent)%s.lineage.segmentSize)
	// The segment that is still being written is stored in pieces, which must reach from its start to the end of WAL.
	_, reached, hole := s.piecesOf(tail).cover(0, sent)
	f.lostTail = reached < sent
	f.reship = f.lostTail || s.lostVersion(want, config)
	if len(s.bases) == 0 {
		return f
	}
	newest := s.bases[len(s.bases)-1]
	f.gap, f.missing = firstGap(s.names, s.lineage, newest.Start.LSN, want.sent), ""
	switch {
	case f.gap != 0:
		f.missing = s.repo.walKey(s.lineage.segmentName(s.lineage.segmentNo(f.gap)))
	case f.lostTail:
		f.missing = s.repo.pieceKey(tail, cmp.Or(hole, piece{reached, sent}))
	// A base backup of the current timeline has that history in its metadata, and needs no history file.
	case s.lacksHistoryFile() && (newest.End.Timeline != s.lineage.Timeline || len(newest.History) == 0):
		f.missing = s.repo.walKey(wal.HistoryName(s.lineage.Timeline))
	default:
		f.since = nextSecond(recoverableSince(s.names, s.lineage, s.bases, want.sent))
	}
	return f
}

func (s inventory) lacksHistoryFile() bool {
	return len(s.lineage.Before) > 0 && !s.has(s.repo.walKey(wal.HistoryName(s.lineage.Timeline)))
}

// lostVersion reports whether the newest key-value store is gone, or a configuration that the cluster still knows and that
// has not expired.
func (l listing) lostVersion(want shipped, config []cluster.ConfigVersion) bool {
	// A version below the oldest stored one has expired, and is no loss.
	lacks := func(all []storedVersion, n uint64) bool {
		return n != 0 && (len(all) == 0 || n > all[0].version) && !slices.ContainsFunc(all, func(v storedVersion) bool { return v.version == n })
	}
	stored := l.repo.versionsAmong(configFolder, l.folder(configFolder))
	return lacks(l.repo.versionsAmong(storeFolder, l.folder(storeFolder)), want.store) ||
		slices.ContainsFunc(config, func(v cluster.ConfigVersion) bool { return v.Version <= want.config && lacks(stored, v.Version) })
}

// auditor is the writer's state between audits.
type auditor struct {
	findings
	repo       *Repository
	metadata   map[objectVersion]json.RawMessage // from the last listing, so that unchanged objects are not read again
	encryption encryptionCheck
	keys       keyCheck
	keyless    bool // a standby had no key

	listedAt  time.Time // of the findings
	firstAt   time.Time // when this primary's first audit began
	dueAt     time.Time // of the next audit; zero: at once
	lostAt    time.Time // when a loss was last noticed
	listErr   error
	repairErr error

	noForerunnersAt time.Time // when a search has last found none

	withDamaged findings // the same audit, if base backups with damaged pages counted
}

// auditIfDue audits if the time has come, or another loop has asked for it. It returns the error of the last audit,
// which means that the findings are not current.
func (a *Archiver) auditIfDue(ctx context.Context, au *auditor, state ClusterState) error {
	a.mu.Lock()
	// want is what the shipper has stored, and wanted whether another loop has asked for an audit.
	want, wanted := a.shipped, a.auditWanted
	want.sent, a.auditWanted = a.status.Sent, false
	a.mu.Unlock()
	// A standby without an encryption key may write plain objects, so a change in that is audited at once.
	keyless := slices.ContainsFunc(state.Standbys, func(s StandbyInfo) bool { return s.Key == noKey })
	if wanted || keyless != au.keyless {
		au.dueAt, au.keyless = time.Time{}, keyless
	}
	if want.sent == 0 || time.Now().Before(au.dueAt) { // the archive may still be empty
		return au.listErr
	}
	began := time.Now()
	au.firstAt = cmp.Or(au.firstAt, began)
	next := auditInterval
	au.listErr = a.audit(ctx, au, state, want)
	switch {
	case au.listErr != nil:
		next = auditRetry
	case began.Sub(later(au.firstAt, au.lostAt)) < auditAgain:
		next = auditAgain
	}
	au.dueAt = time.Now().Add(next)
	a.reportAudit(au)
	return au.listErr
}

func (a *Archiver) audit(ctx context.Context, au *auditor, state ClusterState, want shipped) (err error) {
	if au.repo == nil {
		repo, err := a.openRepository(ctx, state)
		if err != nil {
			return err
		}
		au.repo = repo
		a.forgetWindowBefore(repo.Began)
	}
	// Forerunners are the backups of an earlier cluster of this name, whose data this one does not have.
	a.reportForerunners(ctx, au)
	// The repository's entry in the bucket's index lies outside its folder, so the listing does not show it.
	indexed, err := au.repo.exists(ctx, au.repo.indexKey())
	if err != nil {
		return err
	}
	before := au.findings
	s, err := au.examine(ctx, state, want)
	if err != nil {
		return err
	}
	repairs := a.planRepairs(s, state, before, want, indexed)
	a.reportFindings(au, state, len(repairs) == 0) // a repair may take long, so the loss is reported first
	if len(repairs) > 0 || au.reship || (!before.since.IsZero() && au.since.IsZero()) {
		au.lostAt = time.Now()
	}
	au.repairErr = a.repair(ctx, au, state, repairs)
	if len(repairs) > 0 {
		if _, err := au.examine(ctx, state, want); err != nil {
			return err
		}
		a.reportFindings(au, state, true)
	}
	if err := au.encryption.store(ctx, au.repo); err != nil {
		a.Log.Warn("the check of the encryption is not recorded, and will be repeated", "err", err)
	}
	return nil
}

// examine lists the repository and replaces the findings.
func (au *auditor) examine(ctx context.Context, state ClusterState, want shipped) (inventory, error) {
	l, err := au.repo.list(ctx, au.metadata)
	if err != nil {
		return inventory{}, err
	}
	bases, errBases := l.baseBackups(ctx)
	test, _, errTest := l.readListed[restoreTest](ctx, au.repo.restoreTestKey())
	key, _, errKey := l.readListed[keyRecord](ctx, au.repo.key(keyFile))
	if err := cmp.Or(errBases, errTest, errKey); err != nil {
		return inventory{}, err
	}
	if err := au.encryption.update(ctx, l, key, time.Now()); err != nil {
		return inventory{}, err
	}
	all, err := l.addDamaged(ctx, bases)
	if err != nil {
		return inventory{}, err
	}
	// The lineage is the history of the cluster's timeline, which tells in which files its WAL has to be.
	au.withDamaged = judge(l.inventory(state.lineage(au.repo), all), want, state.Config)
	s := l.inventory(state.lineage(au.repo), bases)
	// This finds the objects that none of this node's encryption keys can decrypt.
	lacking, err := au.keys.run(ctx, s, key)
	if err != nil {
		return inventory{}, err
	}
	au.findings, au.metadata, au.listedAt = judge(s, want, state.Config), l.read, time.Now()
	au.lastTest, au.keyUsed, au.since = test, key, test.limitWindow(au.since, s.bases)
	au.undecryptable = lacking
	au.reship = au.reship || key.ID != currentKey(au.repo.bucket) // the shipper also records this node's key
	return s, nil
}
