// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// TestScreen: a relayed login goes on only as long as the node agrees (PROTOCOL 12.1.d).
func TestScreen(t *testing.T) {
	for name, c := range map[string]struct {
		second clientauth.Verdict
		err    error
		in     bool
	}{
		"admitted":    {second: clientauth.Admitted, in: true},
		"never named": {second: clientauth.NeedsLogin, in: true},
		"rejected":    {second: clientauth.Rejected},
		"failed":      {second: clientauth.Admitted, err: errors.New("postgres is down")},
	} {
		t.Run(name, func(t *testing.T) {
			l := newSessionLab(t, testTimeout, answerQueries, nil, func(l *lab, _ *Options) {
				l.port = Passthrough
				l.a.server.Screen = func(_ context.Context, q clientauth.Screen) (clientauth.Screening, error) {
					if q.Since == 0 {
						return clientauth.Screening{Verdict: clientauth.NeedsLogin, Since: 7}, nil
					}
					return clientauth.Screening{Verdict: c.second, Since: q.Since}, c.err
				}
			})
			l.waitPrimary("a")
			for _, sslmode := range []string{"disable", "require"} {
				if got := l.loginError("app", sslmode); (got == "<nil>") != c.in {
					t.Errorf("sslmode=%s: %s", sslmode, got)
				}
			}
		})
	}
}
