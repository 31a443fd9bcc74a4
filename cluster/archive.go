// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
)

// Claim is a random token that the primary commits to the log, and only then writes into the backups. So the token there is always one
// that the cluster knows, and a copy of the volumes does not know those that came after it was made (PROTOCOL 19.12).
type Claim struct {
	Target string `json:"target"` // stands for the address and the folder
	Token  string `json:"token"`
}

// ClaimArchive adds a claim.
type ClaimArchive struct {
	Epoch Epoch `json:"epoch"`
	Claim
	Stored string `json:"stored,omitempty"` // the token that is in the backups now: it stays known, whatever becomes of the new one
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
	if s.Phase != PhasePromoted || e != s.Epoch().Epoch {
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
	kept, ofTarget := []Claim{c.Claim}, 1
	for _, old := range slices.Backward(s.Claims) {
		if old.Target == c.Target {
			ofTarget++
		}
		if old.Token == c.Stored || len(kept) < claimsMax && (old.Target != c.Target || ofTarget <= claimsPerTarget) {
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

// Archive is what a node tells the others about the backups. Times are in seconds since 1970.
type Archive struct {
	// Of the primary, whose node sends the WAL.
	Until    LSN         `json:"until,omitempty"`     // the archive has all WAL before this, in whole files; zero: not known
	Sent     LSN         `json:"sent,omitempty"`      // and up to here with the file that is not complete yet
	LackFrom LSN         `json:"lack_from,omitempty"` // the archive lacks the WAL from here to LackTo, and so does this node: others may have it
	LackTo   LSN         `json:"lack_to,omitempty"`   //
	AgeS     int64       `json:"age_s,omitempty"`     // for how long there has been WAL that the archive lacks
	Order    int64       `json:"order,omitempty"`     // the last order to make a base backup: its number
	Maker    Incarnation `json:"maker,omitempty"`     // who is to carry it out
	Last     *BaseBackup `json:"last,omitempty"`      // the newest one; nil: none, or not known
	Since    int64       `json:"since,omitempty"`     // any moment from here on can be restored
	Asked    int         `json:"asked,omitempty"`     // how often an operator has asked for a base backup
	Tried    int64       `json:"tried,omitempty"`     // when a backup was restored as a trial
	TriedS   int64       `json:"tried_s,omitempty"`   // and how long that took
	Refused  string      `json:"refused,omitempty"`   // the checksum of the address, if that belongs to another cluster (PROTOCOL 19.10)

	Doubt        bool         `json:"doubt,omitempty"`         // the folder may be another cluster's, so nothing is written there (19.13)
	Blocked      string       `json:"blocked,omitempty"`       // the error that keeps any backup from being completed now
	Answers      bool         `json:"answers,omitempty"`       // this version sets Answered
	Answered     int          `json:"answered,omitempty"`      // Asked, as it was when the last backup began that an operator asked for and that has ended
	Failure      string       `json:"failure,omitempty"`       // why that one cannot be restored; empty: it can
	TrialOverdue bool         `json:"trial_overdue,omitempty"` // the last trial restore has failed, or is too long ago
	Claim        ClaimArchive `json:"claim,omitzero"`          // what the agent is to propose

	// Of every node.
	Volume  Volume `json:"volume,omitempty"`
	Failed  string `json:"failed,omitempty"` // why it has given up the order Made
	Oldest  LSN    `json:"oldest,omitempty"` // where its WAL begins; only while the primary lacks some
	KeepS   int64  `json:"keep_s,omitempty"` // for how long it is set to keep backups
	Made    int64  `json:"made,omitempty"`   // the last order that it has carried out, or given up
	Doing   string `json:"doing,omitempty"`  // in words
	Trouble string `json:"trouble,omitempty"`
}

// Volume says whether a node runs on the files on which it saw its cluster write backups last (PROTOCOL 19.12). Empty: it never saw that,
// or the file system does not tell.
type Volume string

// What is known of a volume.
const (
	VolumeOriginal Volume = "original"
	VolumeCopied   Volume = "copied"
)

// BaseBackup is a complete one.
type BaseBackup struct {
	At     int64    `json:"at"`
	Node   NodeName `json:"node"`
	Bytes  int64    `json:"bytes"`
	Stored int64    `json:"stored"`
}

// Archived is how far the archive that the user's archive_command or archive_library fills is complete (PROTOCOL 12.13). The zero value
// says that the node archives, and does not know that yet.
type Archived struct {
	Timeline  Timeline `json:"timeline,omitempty"`  // of the primary that found this
	Until     LSN      `json:"until,omitempty"`     // no segment before this is owed to the archive
	Histories Timeline `json:"histories,omitempty"` // nor a history file up to this number
}
