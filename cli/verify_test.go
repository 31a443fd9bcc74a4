// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
)

func TestScrubWait(t *testing.T) {
	up := func(s status.Scrub) status.Member { return status.Member{State: status.StateStreaming, Scrub: &s} }
	running, found := up(status.Scrub{Running: true}), up(status.Scrub{Running: true, Damage: []string{"block 3"}})
	gone := status.Member{State: status.StateUnreachable}
	for _, c := range []struct {
		polls []status.Member
		want  string
		clean bool
	}{
		{[]status.Member{running, gone, running, up(status.Scrub{})}, "no damage", true},
		{[]status.Member{up(status.Scrub{HeadersOnly: true})}, "no checksums", true},
		{[]status.Member{found, {State: status.StateCloning}}, "block 3", false},
		{[]status.Member{running, up(status.Scrub{Repaired: "now"})}, "repaired since", false},
		{[]status.Member{up(status.Scrub{Failure: "pg_tde"})}, "not verified: pg_tde", false},
		{[]status.Member{gone, gone}, "not verified", false},
	} {
		w := scrubWait{}
		for i, m := range c.polls {
			text, ended, clean := w.observe(m, time.Unix(1, 0).Add(time.Duration(i)*verifyGrace))
			if ended != (i == len(c.polls)-1) || ended && (clean != c.clean || !strings.Contains(text, c.want)) {
				t.Errorf("%s, poll %d: %q, ended %v, clean %v", c.want, i, text, ended, clean)
			}
		}
	}
}
