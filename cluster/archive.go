// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
)

// The cluster's part in backups. A cluster that was started from a snapshot of the volumes has the same identity as the
// original, and must not write into the original's backups. Claims tell the two apart. Archive is what the nodes tell
// each other about their backups; package backup does the work.
//
// The repository is the cluster's folder in the bucket. Its writer is the primary, once that has found no other cluster
// at work there. An audit is a listing of it, which shows what can be restored.

// Claim is a random token that the primary commits to the raft log and only then writes to the backup repository. The
// token there is thus always known to the cluster, while a cluster started from a snapshot of the volumes does not know
// later ones (PROTOCOL 19.12).
type Claim struct {
	Target string `json:"target"` // identifies the repository address and folder
	Token  string `json:"token"`
}

// ClaimArchive adds a claim.
type ClaimArchive struct {
	Epoch Epoch `json:"epoch"`
	Claim
	Stored string `json:"stored,omitempty"` // the token now in the repository; it stays known even if the new one is never written
}

// MoveArchive continues the backups in a new folder (PROTOCOL 19.13).
type MoveArchive struct {
	Epoch Epoch  `json:"epoch"`
	From  string `json:"from,omitempty"` // the ArchiveFolder that it replaces
	To    string `json:"to"`
}

const (
	claimsPerTarget = 4 // a write of an older token may arrive late
	claimsMax       = 32
)

// HasClaim reports whether this cluster has committed a token.
func (s *State) HasClaim(token string) bool {
	return slices.ContainsFunc(s.Claims, func(c Claim) bool { return c.Token == token })
}

func (s *State) checkPromotedIn(e Epoch) error {
	if !s.promotedIn(e) {
		return fmt.Errorf("it is for epoch %d, and epoch %d is %s", e, s.Epoch().Epoch, s.Phase)
	}
	return nil
}

func (s *State) applyClaimArchive(c ClaimArchive) error {
	if err := s.checkPromotedIn(c.Epoch); err != nil {
		return err
	}
	if c.Token == "" || s.HasClaim(c.Token) {
		return fmt.Errorf("the token %q is not new", c.Token)
	}
	kept := []Claim{c.Claim} // newest first
	ofTarget := 1
	for _, old := range slices.Backward(s.Claims) {
		if old.Target == c.Target {
			ofTarget++
		}
		isInRepository := old.Token == c.Stored
		isRecent := old.Target != c.Target || ofTarget <= claimsPerTarget
		if isInRepository || (isRecent && len(kept) < claimsMax) {
			kept = append(kept, old)
		}
	}
	slices.Reverse(kept)
	s.Claims = kept
	return nil
}

func (s *State) applyMoveArchive(c MoveArchive) (string, error) {
	if err := s.checkPromotedIn(c.Epoch); err != nil {
		return "", err
	}
	if c.From != s.ArchiveFolder || c.To == "" || c.To == c.From {
		return "", fmt.Errorf("from %q to %q, and the folder is %q", c.From, c.To, s.ArchiveFolder)
	}
	s.ArchiveFolder = c.To
	return "the backups go on in the folder that ends with " + c.To, nil
}

// Archive is a node's backup status, as it reports it to its peers. Times are Unix seconds.
type Archive struct {
	// Set by the primary, which archives the WAL.
	Until    LSN         `json:"until,omitempty"`     // all WAL before this is archived, in complete segments; zero: unknown
	Sent     LSN         `json:"sent,omitempty"`      // the same, including the partial segment
	LackFrom LSN         `json:"lack_from,omitempty"` // start of a gap in the archive that this node cannot fill; others may
	LackTo   LSN         `json:"lack_to,omitempty"`   // end of that gap
	AgeS     int64       `json:"age_s,omitempty"`     // age of the oldest unarchived WAL
	Order    int64       `json:"order,omitempty"`     // number of the latest base backup request
	Maker    Incarnation `json:"maker,omitempty"`     // the node that is to take that backup
	Last     *BaseBackup `json:"last,omitempty"`      // the newest base backup; nil: none, or unknown
	MaxAgeS  int64       `json:"max_age_s,omitempty"` // the age at which that is overdue; zero: 36 hours
	Since    int64       `json:"since,omitempty"`     // start of the point-in-time recovery window
	Asked    int         `json:"asked,omitempty"`     // number of base backups that operators have requested
	Tried    int64       `json:"tried,omitempty"`     // time of the last restore test
	TriedS   int64       `json:"tried_s,omitempty"`   // its duration
	Refused  string      `json:"refused,omitempty"`   // checksum of the address, if another cluster owns it (PROTOCOL 19.10)
	Writes   string      `json:"writes,omitempty"`    // the same checksum, while this node is the writer there

	// These and Since are what the status promises about the backups. They are zero without a recent audit of the
	// repository (PROTOCOL 19.17).
	Checked   int64 `json:"checked,omitempty"`   // time of the audit that they rest on; zero: they are unknown
	Encrypted int64 `json:"encrypted,omitempty"` // all data stored since this time is encrypted

	Doubt        bool         `json:"doubt,omitempty"`         // another cluster may own the folder, so nothing is written (19.13)
	Blocked      string       `json:"blocked,omitempty"`       // the error that currently prevents any backup
	Answered     int          `json:"answered,omitempty"`      // value of Asked when the last finished requested backup began
	Failure      string       `json:"failure,omitempty"`       // why that backup cannot be restored; empty: it can
	TrialOverdue bool         `json:"trial_overdue,omitempty"` // the last restore test failed, or is too old
	TrialSkipped string       `json:"trial_skipped,omitempty"` // why the restore test that is due was skipped
	Claim        ClaimArchive `json:"claim,omitzero"`          // the claim that the agent is to propose

	// Set by every node.
	Volume Volume `json:"volume,omitempty"`
	Key    string `json:"key,omitempty"`     // how the public key ends that it encrypts with, or "none"
	Failed string `json:"failed,omitempty"`  // why it abandoned request Made
	Oldest LSN    `json:"oldest,omitempty"`  // start of its WAL; set only while the primary reports a gap
	KeepS  int64  `json:"keep_s,omitempty"`  // its backup retention
	Made   int64  `json:"made,omitempty"`    // the last request that it completed or abandoned
	Awaits LSN    `json:"awaits,omitempty"`  // its base backup needs the WAL before this in the archive
	Doing  string `json:"doing,omitempty"`   // current activity, human-readable
	OnDisk bool   `json:"on_disk,omitempty"` // the backups are a directory on a disk of its machine

	FoundDamage bool `json:"found_damage,omitempty"` // with Failed: the cause is damaged pages

	KeepMonthly  int   `json:"keep_monthly,omitempty"`   // its number of monthly backups
	KeepEarlierS int64 `json:"keep_earlier_s,omitempty"` // its retention of earlier folders; zero: for good

	Problems *Problems `json:"problems,omitempty"` // a pointer, which keeps Archive comparable; the list is never changed

	Inquiry *PageInquiry `json:"inquiry,omitempty"` // for this node's PID 1
}

// AllProblems returns a copy of Problems.
func (a Archive) AllProblems() Problems {
	if a.Problems == nil {
		return nil
	}
	return slices.Clone(*a.Problems)
}

// WithProblems returns the status with these problems. It equals a if they are the same.
func (a Archive) WithProblems(l Problems) Archive {
	if len(l) == 0 {
		a.Problems = nil
	} else if !slices.Equal(a.AllProblems(), l) {
		a.Problems = &l
	}
	return a
}

// ArchiveAuditMaxS is how many seconds an audit counts as evidence.
const ArchiveAuditMaxS = 45 * 60

// Unverified returns the status without the promises that rest on an audit.
func (a Archive) Unverified() Archive {
	a.Checked, a.Since, a.Encrypted = 0, 0, 0
	return a
}

// Volume tells whether a node still runs on the files on which it last saw its cluster write backups, or on a copy of
// them (PROTOCOL 19.12). It is empty if the node never saw that, or if the file system cannot tell.
type Volume string

// The values of Volume.
const (
	VolumeOriginal Volume = "original"
	VolumeCopied   Volume = "copied"
)

// BaseBackup describes a completed base backup.
type BaseBackup struct {
	At     int64    `json:"at"`
	Node   NodeName `json:"node"`
	Bytes  int64    `json:"bytes"`
	Stored int64    `json:"stored"`
}

// Archived records how far the archive of the user's archive_command or archive_library is complete (PROTOCOL 12.13).
// The zero value means that the node archives but does not know that yet.
type Archived struct {
	Timeline  Timeline `json:"timeline,omitempty"`  // of the primary that determined this
	Until     LSN      `json:"until,omitempty"`     // every segment before this is archived
	Histories Timeline `json:"histories,omitempty"` // and every timeline history file up to this number
}
