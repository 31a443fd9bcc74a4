// SPDX-License-Identifier: Apache-2.0

// Simsame is `make sim-same` and `make sim-reach`. It shows that a rewrite has changed no behaviour.
//
// The invariants pass for many different behaviours, so passing tests do not show that. But the simulation is
// deterministic. Simsame runs it on two versions of the source, hashes every action of the agents and every state that
// raft applies, and compares the hashes. source.go adds the hashing to a copy of the source, simulation.go runs it,
// compare.go compares, and reach.go lists the statements that the comparison does not run.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
)

const module = "github.com/pgquorum/pgquorum"

func main() {
	base := flag.String("base", "", "the commit to compare with")
	commit := flag.String("commit", "", "the commit to compare; empty for the working tree")
	seeds := flag.Int("seeds", 32, "how many seeds run beside the scenarios")
	reach := flag.Bool("reach", false, "compare nothing, and list the statements that a comparison does not run")
	flag.Parse()

	work, err := os.MkdirTemp("", "sim-same")
	if err == nil && *reach {
		err = printReach(*commit, work, *seeds)
	} else if err == nil {
		err = compareCommits(*base, *commit, work, *seeds)
	}
	if err = errors.Join(err, os.RemoveAll(work)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func compareCommits(base, commit, work string, seeds int) error {
	if base == "" {
		return errors.New("name the commit to compare with, as in make sim-same BASE=HEAD")
	}
	var simulations [2]simulation
	var worlds [2][]world
	for i, version := range []string{base, commit} {
		var err error
		simulations[i], err = build(version, filepath.Join(work, fmt.Sprint(i)), seeds)
		if err != nil {
			return err
		}
		worlds[i], err = simulations[i].worlds()
		if err != nil {
			return err
		}
	}
	c := compare(worlds[0], worlds[1])
	if c.unpaired > 0 {
		fmt.Printf("%d tests exist in only one version, and are not compared\n", c.unpaired)
	}
	if c.values == 0 {
		return errors.New("nothing was compared")
	}
	if len(c.differing) == 0 {
		fmt.Printf("equal: %d steps, views and states of %d simulated clusters\n", c.values, c.worlds)
		return nil
	}
	test := c.differing[0]
	before, errBefore := simulations[0].values(test)
	after, errAfter := simulations[1].values(test)
	differs := fmt.Errorf("%d tests differ. The first is %s:\n%s", len(c.differing), test, firstDifference(before, after))
	return errors.Join(differs, errBefore, errAfter)
}
