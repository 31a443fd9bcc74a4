// SPDX-License-Identifier: Apache-2.0

// Package scenario is a language for faults and expectations. One file runs in two worlds: the simulation
// (sim/scenario_test.go) and real containers (e2e/suites/failover).
//
// A scenario (e2e/scenarios/*.txt) is a header, which describes it and the cluster it needs, followed by one step a
// line; README.md describes the language. Start with vocabulary.go, the table of all steps. parse.go reads files,
// world.go is the interface that a world implements, play.go runs a scenario, and random.go generates one.
//
// Steps have no timing: a fault lasts until another step ends it, and a scenario waits only for conditions. So a file
// means the same on virtual time and on a slow host. A scenario for one world only says so in its header, and the other
// world skips it with the reason given.
package scenario
