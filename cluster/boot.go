// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"fmt"
	"slices"
)

// Finds volumes that were rolled back to a snapshot, or copied.
//
// Such a volume has forgotten promises, raft votes and WAL that the cluster relies on, and cannot notice that itself.
// So each start of a node is a "boot" with a random id. The volume lists its boots, and the cluster registers the
// newest. A volume from before that boot does not list it, and is quarantined: it takes no part any more.

// Boot identifies one run of a node's PID 1 (PROTOCOL 1.7). The number grows by one at each start, and is durable
// before the node sends anything. The id is random.
type Boot struct {
	Number uint64 `json:"number"`
	ID     uint64 `json:"id"`
}

// MaxBoots bounds the boot list of a volume that is restarted often without being registered.
const MaxBoots = 64

// NextBoots adds a boot to the list of a volume. The list begins with the last boot that the volume knows to be
// registered (PROTOCOL 1.13). When it is full, that boot and the newest ones stay.
func NextBoots(boots []Boot, id uint64) []Boot {
	next := Boot{Number: 1, ID: id}
	if n := len(boots); n > 0 {
		next.Number = boots[n-1].Number + 1
	}
	out := append(slices.Clone(boots), next)
	if more := len(out) - MaxBoots; more > 0 {
		out = slices.Delete(out, 1, 1+more)
	}
	return out
}

func (b Boot) String() string { return fmt.Sprintf("%d.%016x", b.Number, b.ID) }

// Follows reports whether a volume that lists these boots has run m's registered boot, or m has none yet. A volume that
// was rolled back or copied before that boot does not list it (PROTOCOL 1.13).
func (m *Member) Follows(boots []Boot) bool {
	return m.Boot == (Boot{}) || slices.Contains(boots, m.Boot)
}

// registerBoot registers a boot and remembers the volume's earlier ones. A late Register for a remembered boot is
// harmless: only this volume could have listed it. One for an unknown boot proves that a copy of the volume exists
// (PROTOCOL 9.9).
func (m *Member) registerBoot(c Register) {
	past := slices.Concat(m.Past, []Boot{m.Boot}, c.Boots)
	past = slices.DeleteFunc(past, func(b Boot) bool { return b == c.Boot || b == (Boot{}) })
	slices.SortStableFunc(past, func(a, b Boot) int { return cmp.Compare(a.Number, b.Number) })
	past = slices.Compact(past)
	m.Boot, m.Past, m.Program = c.Boot, past[max(0, len(past)-pastBootsMax):], c.Program
}

// MayLink is Follows for a peer whose state may be out of date. If the list begins above the boot that the peer knows,
// it begins with one that was registered later.
func (m *Member) MayLink(boots []Boot) bool {
	if m.Quarantined || len(boots) == 0 {
		return false
	}
	return m.Follows(boots) || boots[0].Number > m.Boot.Number
}

// LoggedBoots are the boots that are registered in a node's log, committed or not. After a crash a node does not know
// how much of its log was committed. Until it has applied that part again, its state may lack a boot that it knew
// before, and without that boot it would accept a volume that was rolled back (PROTOCOL 1.13). It can trust the log,
// because only the volume that ran a boot can register it. The zero value holds no boots.
type LoggedBoots struct {
	last  uint64               // the log's last index
	boots map[Incarnation]Boot // the newest boot of each member
}

// Record records the boot that a log command registers, if any.
func (l *LoggedBoots) Record(index uint64, command []byte) {
	l.last = index
	c, err := DecodeCommand(command)
	if err != nil || c.Register == nil || c.Register.Boot.Number <= l.boots[c.Register.Inc].Number {
		return
	}
	if l.boots == nil {
		l.boots = map[Incarnation]Boot{}
	}
	l.boots[c.Register.Inc] = c.Register.Boot
}

// AllApplied reports whether a state that has applied index contains all recorded boots.
func (l *LoggedBoots) AllApplied(index uint64) bool { return index >= l.last }

// MayLink reports whether a node with these boots may open a link. A non-member may; a member's boots must agree with
// both the state and the log.
func (s *State) MayLink(inc Incarnation, boots []Boot, log *LoggedBoots) bool {
	m := s.Member(inc)
	if m == nil {
		return true
	}
	logged := Member{}
	if log != nil {
		logged.Boot = log.boots[inc]
	}
	return m.MayLink(boots) && logged.MayLink(boots)
}

func (s *State) applyRegister(index uint64, c Register) (string, error) {
	m := s.Member(c.Inc)
	if m == nil {
		return "", fmt.Errorf("%s is not a member", c.Inc)
	}
	switch {
	case c.Boot == m.Boot:
		return knownBoot, nil
	case slices.Contains(m.Past, c.Boot): // a late message: a newer boot is already registered
		return "", fmt.Errorf("boot %d of %s is over, boot %d is registered", c.Boot.Number, m.Name, m.Boot.Number)
	// The node runs a program that is too old for the rules in force.
	case c.Meets(s.Needs()) != nil:
		return "", fmt.Errorf("%s: %w", m.Name, c.Meets(s.Needs()))
	case c.Boot.Number > m.Boot.Number && m.Follows(c.Boots):
		m.registerBoot(c)
		return fmt.Sprintf("%s boot %d", m.Name, c.Boot.Number) + s.raiseLevel(index), nil
	}
	// The volume was rolled back or copied: the boot's number is not higher, or the list lacks the registered boot
	// (PROTOCOL 9.9).
	m.Quarantined = true
	return fmt.Sprintf("%s quarantined: boot %d does not follow the registered boot %d", m.Name, c.Boot.Number, m.Boot.Number) + s.raiseLevel(index), nil
}

// Mismatch is why two nodes do not belong to one cluster, from the point of view of one of them. It is empty if they
// do, or if their link fails for another reason.
type Mismatch string

// The mismatches.
const (
	OtherCluster Mismatch = "cluster" // they belong to different clusters
	StalePeer    Mismatch = "peer"    // the peer's volume was rolled back or copied
	StaleSelf    Mismatch = "self"    // this node's volume was
	OtherSecret  Mismatch = "secret"  // their PGQUORUM_SECRET differs
)

// Reversed returns the mismatch from the peer's point of view.
func (m Mismatch) Reversed() Mismatch {
	switch m {
	case StalePeer:
		return StaleSelf
	case StaleSelf:
		return StalePeer
	case OtherCluster, OtherSecret:
	}
	return m
}

// knownBoot is the Event.Detail of a Register that has changed nothing.
const knownBoot = "known boot"

// RepeatsRegister reports whether the event is that of a Register whose boot was registered already.
func (e Event) RepeatsRegister() bool { return e.Kind == "register" && e.Detail == knownBoot }
