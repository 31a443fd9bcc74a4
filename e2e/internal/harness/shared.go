// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"testing"
)

// SharedCluster saves subtests the start of a cluster each. No subtest may depend on another: each finds a redundant cluster
// and must leave one. After a failure, the next subtest gets a new cluster. One that does not start ends the whole test.
type SharedCluster struct {
	t       *testing.T
	start   func() *Cluster
	current *Cluster
}

// Share returns a shared cluster with writers. It starts with the first subtest that -run selects.
func Share(t *testing.T, set Options) *SharedCluster {
	return ShareFunc(t, func() *Cluster { return StartCluster(t, set) })
}

// ShareFunc is Share for a cluster that start makes.
func ShareFunc(t *testing.T, start func() *Cluster) *SharedCluster {
	return &SharedCluster{t: t, start: start}
}

// Run runs a subtest, and then checks that the cluster is redundant and has every acknowledged row.
func (s *SharedCluster) Run(name string, test func(*Cluster)) {
	s.t.Helper()
	s.t.Run(name, func(t *testing.T) {
		if s.current == nil {
			s.current = s.start()
		}
		t.Cleanup(func() {
			if t.Failed() {
				s.current.discard(t)
				s.current = nil
			}
		})
		tc := *s.current
		tc.T = t
		test(&tc)
		if tc.Ledger == nil {
			tc.AwaitRedundancy()
		} else {
			tc.WaitSettled("afterwards")
		}
	})
}

// RunFaults runs a subtest for each fault.
func (s *SharedCluster) RunFaults(faults ...Fault) {
	s.t.Helper()
	for _, f := range faults {
		s.Run(f.Name, func(tc *Cluster) { tc.RunFault(f) })
	}
}

// Finish stops the writers, checks every outcome that they saw, runs further checks on the idle cluster, and deletes it.
func (s *SharedCluster) Finish(checks ...func(*Cluster)) {
	s.t.Helper()
	if s.current == nil {
		return
	}
	if s.current.Ledger != nil {
		s.current.StopAndVerify()
	}
	for _, check := range checks {
		check(s.current)
	}
	s.current.discard(s.t)
}
