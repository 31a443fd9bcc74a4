// SPDX-License-Identifier: Apache-2.0

package scenario

import (
	"fmt"
	"time"
)

// The worlds that a scenario can be played in.
const (
	Sim        = "sim"
	Containers = "containers"
)

// Scenario is a parsed scenario file.
type Scenario struct {
	File     string
	About    string
	Found    []string  // where it comes from, such as a test or a protocol rule
	Nodes    int       // with data
	Witness  int       // the last nodes, without
	Settings []Setting // of the containers
	Noise    bool      // of the simulation: messages are late, tasks fail
	Only     string    // the one world that it can be played in; empty: both
	Why      string    // the reason for that
	Quick    bool      // `make test-slow` plays it on containers
	Catches  []string  // broken builds of the simulation in which it must fail
	Fails    string    // a control: it must fail, and say so
	Open     string    // a known, unfixed defect: it must fail, and counts as skipped
	Steps    []Step

	Lifecycle      bool // it may have the steps of lifecycle.go
	FromRelease    bool // its nodes begin with the image of the last release
	FromOlderMajor bool // they begin with data of an older major version
}

// Setting is an environment variable of one node or of all.
type Setting struct{ Node, Name, Value string }

// Step is a line that does, waits for or expects something. Which of the fields count is said by its pattern.
type Step struct {
	Line     int
	Text     string
	Node     Ref    // NODE, NODES
	Other    Ref    // OTHER
	Word     string // the one taken of a|b|c
	Number   uint64 // NUMBER, +NUMBER, PERCENT, RATE, BYTES
	Duration time.Duration
	Name     string // NAME, COMMAND, KIND, RULE
	Optional bool   // what stands in brackets is there
	Then     *Step  // STEP

	kind *stepKind
}

// Ref is a node as a step names it.
type Ref struct {
	Name string // pg1, primary, all, what a let has named; empty: none
	Else string // of primary/pg2: if nobody serves
}

// NotIn says why a world cannot play it; empty: it can.
func (s *Scenario) NotIn(world string) string {
	if s.Only == "" || s.Only == world {
		return ""
	}
	return fmt.Sprintf("only %s: %s", s.Only, s.Why)
}
