// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"net/http"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
)

func TestDemotionNeedsNoClone(t *testing.T) {
	d := status.Doc{Phase: status.PhaseFollowing, Followers: []status.Follower{
		{Name: "pg1", State: status.StateStreaming, DataCopy: 1}, {Name: "pg2", State: status.StateStreaming, DataCopy: 1},
	}}
	c, _ := call(node(t, answer(http.StatusOK, d)))
	if text, err := c.awaitDemotion(t.Context(), d); err != nil || !strings.HasSuffix(text, ": pg1, pg2") {
		t.Errorf("%q, %v", text, err)
	}
}
