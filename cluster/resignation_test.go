// SPDX-License-Identifier: Apache-2.0

package cluster

import "testing"

// TestStoredResignations spells the texts out, as released versions have stored them.
func TestStoredResignations(t *testing.T) {
	for reason, want := range map[string]Resignation{
		"it lost its lease, and so it stopped its Postgres (most nodes were away, or out of reach, or a machine was overloaded)": ResignationLostLease,

		"out of memory: the kernel's OOM killer ended a process of Postgres": ResignationOutOfMemory,

		"was started again: the host was rebooted":      ResignationStartedAgain,
		"handed over: its disk was nearly full":         ResignationHandover,
		"handed over: it was slow: an fsync takes":      ResignationSlow,
		"handed over: nobody could connect to its port": ResignationUnreachable,
		"ERROR: handed over: it was slow":               ResignationOther,
	} {
		before := baseState()
		epoch := before.Epoch().Epoch + 1
		s, _ := Apply(before, 100, Command{BeginElection: &BeginElection{Epoch: epoch, Cause: CausePgDown, Detail: "a: " + reason}})
		if got, later := s.ResignationBefore(epoch), s.ResignationBefore(epoch+1); got != want || later != ResignationUnknown {
			t.Errorf("%q is decoded as %d, and for the next epoch as %d", reason, got, later)
		}
		cause := CausePgDown
		if want == ResignationSlow || want == ResignationUnreachable {
			cause = CauseSwitchover
		}
		if got := s.ReportedDetail(s.History[len(s.History)-1]); got != string(cause)+": a: "+reason {
			t.Errorf("%q is reported as %q", reason, got)
		}
	}
}
