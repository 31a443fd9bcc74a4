// SPDX-License-Identifier: Apache-2.0

package view

import "github.com/pgquorum/pgquorum/cluster"

// NameOf returns the node name of an incarnation (the random identity of a volume), even of one that has left the
// cluster. The replicated state lists only present members, so it asks this node's memory of its peers and the history.
// If neither knows, it returns the first digits of the incarnation.
func (v *View) NameOf(inc cluster.Incarnation) cluster.NodeName {
	s := v.State
	if inc == 0 || s.Member(inc) != nil {
		return s.NameOf(inc)
	}
	if inc == v.Self {
		return v.Name
	}
	if p := v.Peer(inc); p != nil && p.Name != "" {
		return p.Name
	}
	if name := s.FormerName(inc); name != "" {
		return name
	}
	const digits = 8
	return cluster.NodeName(inc.String()[:digits])
}

// Label is NameOf, and marks a former member: the node that has its name now is another one.
func (v *View) Label(inc cluster.Incarnation) string {
	if inc != 0 && v.State.Member(inc) == nil {
		return string(v.NameOf(inc)) + " (former)"
	}
	return string(v.NameOf(inc))
}

// WithMachine adds the machine of a node to its name, if that is known.
func WithMachine[Name ~string](name Name, machine string) string {
	if machine == "" {
		return string(name)
	}
	return string(name) + " (" + machine + ")"
}
