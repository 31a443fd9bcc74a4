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

func (s *State) promotedIn(e Epoch) error {
	if s.Phase != PhasePromoted || e != s.Epoch().Epoch {
		return fmt.Errorf("it is for epoch %d, and epoch %d is %s", e, s.Epoch().Epoch, s.Phase)
	}
	return nil
}

func (s *State) claimArchive(c ClaimArchive) error {
	if err := s.promotedIn(c.Epoch); err != nil {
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

func (s *State) moveArchive(c MoveArchive) (string, error) {
	if err := s.promotedIn(c.Epoch); err != nil {
		return "", err
	}
	if c.From != s.ArchiveFolder || c.To == "" || c.To == c.From {
		return "", fmt.Errorf("from %q to %q, and the folder is %q", c.From, c.To, s.ArchiveFolder)
	}
	s.ArchiveFolder = c.To
	return "the backups go on in the folder that ends with " + c.To, nil
}
