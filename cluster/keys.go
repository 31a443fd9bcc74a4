// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"errors"
	"fmt"
	"slices"
)

// Certificates and the passwords of our roles are derived from one secret seed in the replicated state. A rotation takes
// two steps. The first only announces the next seed, so that clients can be given its CA beside the present one. The
// second puts it in force.

// maxFormerSeeds bounds KeyRotation.Former.
const maxFormerSeeds = 16

// KeyRotation is the state of the rotation of certificates and passwords (PROTOCOL 9.14). It is replaced, never
// modified.
type KeyRotation struct {
	Generation uint64 `json:"generation"`     // of State.Seed; the first is 1
	Next       string `json:"next,omitempty"` // secret: the seed that an unfinished rotation has announced
	// Former are the first seed and the latest replaced ones, oldest first. The data of an absent node still has the
	// passwords of one of them.
	Former []KeySeed `json:"former,omitempty"`
}

// KeySeed is the seed of one generation of keys.
type KeySeed struct {
	Generation uint64 `json:"generation"`
	Seed       string `json:"seed"` // secret
}

// RotateKeys takes a step of that rotation. It is rejected unless After is the present KeyStep, so a late copy does
// nothing.
type RotateKeys struct {
	After uint64 `json:"after"`
	Next  string `json:"next,omitempty"` // secret: begin with this seed; empty: finish
}

// CurrentSeed is the seed of the certificates and passwords in force.
func (s *State) CurrentSeed() KeySeed {
	if s.Keys == nil {
		return KeySeed{1, s.Seed}
	}
	return KeySeed{s.Keys.Generation, s.Seed}
}

// RotatingKeys reports whether a rotation has begun and is not finished.
func (s *State) RotatingKeys() bool { return s.Keys != nil && s.Keys.Next != "" }

// KeyStep counts the steps of all rotations so far, two for each.
func (s *State) KeyStep() uint64 {
	step := 2 * (s.CurrentSeed().Generation - 1)
	if s.RotatingKeys() {
		step++
	}
	return step
}

// KeyGenerationAt is the generation that is in force at a KeyStep.
func KeyGenerationAt(step uint64) uint64 { return step/2 + 1 }

// Seeds returns the known seeds from a generation on, oldest first, including that of an unfinished rotation.
func (s *State) Seeds(from uint64) []KeySeed {
	all := []KeySeed{s.CurrentSeed()}
	if s.Keys != nil {
		all = slices.Concat(s.Keys.Former, all)
	}
	if s.RotatingKeys() {
		all = append(all, KeySeed{s.Keys.Generation + 1, s.Keys.Next})
	}
	return slices.DeleteFunc(all, func(k KeySeed) bool { return k.Generation < from })
}

// FirstSeed is the seed with which the cluster was formed. It tells a cluster of format 1 from others (PROTOCOL 2.5.f).
func (s *State) FirstSeed() string { return s.Seeds(0)[0].Seed }

func (s *State) applyRotateKeys(index uint64, c RotateKeys) (string, error) {
	now := s.CurrentSeed()
	keys := KeyRotation{Generation: now.Generation, Next: c.Next}
	if s.Keys != nil {
		keys.Former = slices.Clone(s.Keys.Former)
	}
	var detail string
	switch {
	case c.After != s.KeyStep():
		return "", errors.New("another step was taken meanwhile")
	case c.Next != "" && s.RotatingKeys():
		return "", errors.New("a rotation is unfinished")
	case c.Next != "":
		detail = fmt.Sprintf("the CA of generation %d is announced", now.Generation+1)
	case !s.RotatingKeys():
		return "", errors.New("no rotation has begun")
	default:
		keys.Former = append(keys.Former, now)
		if len(keys.Former) > maxFormerSeeds {
			keys.Former = slices.Delete(keys.Former, 1, 2) // the first seed stays: see FirstSeed
		}
		keys.Generation++
		s.Seed = s.Keys.Next
		detail = fmt.Sprintf("certificates and passwords are now those of generation %d", keys.Generation)
	}
	s.Keys = &keys
	s.appendHistory(DecisionRecord{Index: index, Epoch: s.Epoch().Epoch, What: "rotate_keys", Detail: detail})
	return detail, nil
}
