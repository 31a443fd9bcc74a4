// SPDX-License-Identifier: Apache-2.0

package cluster

import "testing"

// TestLosslessSince: sessions from before commits were lost do not resume, even if there have been other primaries
// since.
func TestLosslessSince(t *testing.T) {
	s := baseState()
	for _, want := range []struct {
		lossy bool
		from  Epoch
	}{{false, 0}, {true, 3}, {false, 3}} {
		if want.lossy {
			s.Epochs = append(s.Epochs, EpochRecord{Epoch: 3, Lossy: true}, EpochRecord{Epoch: 4})
		}
		if got := s.LosslessSince(); got != want.from {
			t.Errorf("after epoch %d sessions are kept from epoch %d on, want %d", s.Epoch().Epoch, got, want.from)
		}
	}
	if s.D.Mode = ModeAsync; s.LosslessSince() != 4 {
		t.Errorf("in async mode sessions are kept from epoch %d on", s.LosslessSince())
	}
}
