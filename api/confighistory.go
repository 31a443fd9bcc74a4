// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// The cluster replicates the configuration of Postgres, and keeps its latest versions, each with all values. For
// `pgquorum config history`, this file computes what changed from one version to the next: settings by name, and
// pg_hba.conf and pg_ident.conf line by line, as diff does.

// nodeConfigTimeout bounds the wait for a node's configuration. It is below writeTimeout, so that the client learns why.
const nodeConfigTimeout = 8 * time.Second

// NodeConfig returns the configuration of a node, or of this one if node is empty. It has secrets.
func NodeConfig(ctx context.Context, o Options, node string) (cluster.NodeConfig, error) {
	if o.Config == nil {
		return cluster.NodeConfig{}, errors.New("this node does not run Postgres: ask another one")
	}
	ctx, cancel := context.WithTimeout(ctx, nodeConfigTimeout)
	defer cancel()
	return o.Config(ctx, string(cluster.NameOf(node)))
}

// ConfigHistory lists the versions of the configuration that are kept, oldest first. It has secrets.
func ConfigHistory(v *view.View) []status.ConfigVersion {
	out := []status.ConfigVersion{}
	s := v.ConfigState()
	if s == nil {
		return out
	}
	for i, c := range s.ConfigVersions {
		changes := []status.ConfigChange{}
		if i > 0 {
			changes = configChanges(s.ConfigVersions[i-1].Values, c.Values)
		}
		out = append(out, status.ConfigVersion{Version: c.Version, At: formatTime(c.At), By: string(c.By), How: c.How, Changes: changes})
	}
	return out
}

func configChanges(from, to cluster.ConfigValues) []status.ConfigChange {
	out := []status.ConfigChange{}
	for _, k := range slices.Sorted(maps.Keys(from.EditsTo(to))) {
		if k.IsSetting() {
			out = append(out, status.ConfigChange{File: string(k.File()), Name: k.Name(), Old: from.Get(k), New: to.Get(k)})
		} else {
			out = append(out, ruleChanges(k.File(), cluster.ConfigRules(from[k]), cluster.ConfigRules(to[k]))...)
		}
	}
	return out
}

// ruleChanges lists the rules that were removed and added, in the order of the file. The first rule that matches a
// connection decides, so a rule that has moved is both.
func ruleChanges(file cluster.ConfigFile, from, to []string) (out []status.ConfigChange) {
	i, j := 0, 0
	// Whatever lies between two kept rules has changed. The appended pair stands for the ends of both files.
	for _, kept := range append(keptRules(from, to), [2]int{len(from), len(to)}) {
		for ; i < kept[0]; i++ {
			out = append(out, status.ConfigChange{File: string(file), Old: &from[i]})
		}
		for ; j < kept[1]; j++ {
			out = append(out, status.ConfigChange{File: string(file), New: &to[j]})
		}
		i, j = i+1, j+1
	}
	return out
}

// keptRules returns the positions in from and to of the rules that have kept their order. Equal rules are paired in
// order, which makes this a longest increasing subsequence.
func keptRules(from, to []string) (kept [][2]int) {
	positions := map[string][]int{}
	for i, rule := range from {
		positions[rule] = append(positions[rule], i)
	}
	type link struct {
		from, to int
		before   *link
	}
	ends := []*link{nil} // ends[n] ends that sequence of n rules which ends earliest in from
	for j, rule := range to {
		left := positions[rule]
		if len(left) == 0 {
			continue
		}
		positions[rule] = left[1:]
		n, _ := slices.BinarySearchFunc(ends[1:], left[0], func(l *link, i int) int { return l.from - i })
		if n+1 == len(ends) {
			ends = append(ends, nil)
		}
		ends[n+1] = &link{left[0], j, ends[n]}
	}
	for l := ends[len(ends)-1]; l != nil; l = l.before {
		kept = append(kept, [2]int{l.from, l.to})
	}
	slices.Reverse(kept)
	return kept
}
