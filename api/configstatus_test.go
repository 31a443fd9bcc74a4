// SPDX-License-Identifier: Apache-2.0

package api

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestFormerPrimaryHasNoRaisedLimits(t *testing.T) {
	c := &cluster.ConfigStatus{Limits: map[string]int{"max_connections": 100}, Primary: true}
	if raised := memberConfig(c, false).Raised; raised != nil {
		t.Errorf("raised: %v", raised)
	}
}
