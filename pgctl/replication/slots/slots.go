// SPDX-License-Identifier: Apache-2.0

package slots

import "github.com/pgquorum/pgquorum/cluster"

// Any node may become the primary, so each keeps a physical slot for every other member (PROTOCOL 12.4). Postgres looks
// after a slot only while a WAL sender uses it. An inactive one would retain WAL until the disk is full, so Plan:
//
//   - advances it to where its member is known to be;
//   - drops it if it retains too much, at the price that its member may need a clone;
//   - drops it if it belongs to no member any more. The slots of users are left alone.
//
// A member is Busy if it follows the primary or is being cloned, and its End, if known, is where the WAL that it needs
// begins. An entry with Archive is no member: its slot retains the WAL that is not archived yet.

// Slot is one physical slot as Postgres lists it.
type Slot struct {
	Name    string
	Active  bool        // a WAL sender uses it
	Lost    bool        // invalidated: its WAL has been removed
	Restart cluster.LSN // restart_lsn
}

// Action is what Plan wants done to a slot.
type Action string

// The actions.
const (
	Make    Action = "make"
	Drop    Action = "drop"
	Advance Action = "advance"
)

// Step is one action on one slot.
type Step struct {
	Act  Action
	Slot string
	To   cluster.LSN          // Advance
	Kept *cluster.RetainedWAL // for Drop, when the slot kept too much WAL
}

// stepBytes is how far a slot may be behind before it is advanced. WAL is only removed in whole segments, so less is
// seldom worth it.
const stepBytes = cluster.SegmentBytes

// RetainedWALLow is how much WAL may be retained for a consumer for a while without a warning. RetainedWALHigh is too
// much on any disk.
const (
	RetainedWALLow  = 64 << 20
	RetainedWALHigh = 1 << 30
)

// Plan returns the steps for the existing slots, given the end of WAL. kept describes the WAL retained for absent
// members. A slot is created only for a member that streams or is being cloned; a returning member gets its slot when
// it asks to follow.
func Plan(have []Slot, members []cluster.SlotTarget, end cluster.LSN, space cluster.Space) (steps []Step, kept []cluster.RetainedWAL) {
	known := map[string]bool{}
	for _, m := range members {
		always := m.Busy || m.Archive // not an absent member
		name := m.Slot()
		known[name] = true
		s := findSlot(have, name)
		if s != nil && s.Active {
			continue
		}
		k := cluster.RetainedWAL{Inc: m.Inc, Gone: s == nil || s.Lost}
		if k.Gone { // an invalidated slot is of no use, but occupies the name
			if s != nil {
				steps = append(steps, Step{Act: Drop, Slot: name})
			}
			if always {
				steps = append(steps, Step{Act: Make, Slot: name})
				continue
			}
			kept = append(kept, k)
			continue
		}
		if s.Restart < end {
			k.Bytes = uint64(end - s.Restart)
		}
		k.Most = space.MaxRetainedWAL(k.Bytes, m.Busy)
		switch {
		case space.Known && k.Bytes > max(k.Most, 2*space.Segment): // less than two segments would free nothing
			steps = append(steps, Step{Act: Drop, Slot: name, Kept: &k})
			k.Gone = true
		case m.End >= s.Restart+stepBytes:
			steps = append(steps, Step{Act: Advance, Slot: name, To: min(m.End, end)})
		}
		if !always {
			kept = append(kept, k)
		}
	}
	for _, s := range have {
		if cluster.IsSlotName(s.Name) && !known[s.Name] && !s.Active {
			steps = append(steps, Step{Act: Drop, Slot: s.Name})
		}
	}
	return steps, kept
}

func findSlot(have []Slot, name string) *Slot {
	for i := range have {
		if have[i].Name == name {
			return &have[i]
		}
	}
	return nil
}
