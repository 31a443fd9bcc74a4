// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// slowConfig lets its first checks run out of time, and then gives its verdict.
type slowConfig struct {
	Config
	timeouts, checks int
	verdict          error
}

func (c *slowConfig) CheckConfig(context.Context, cluster.ConfigEdits) error {
	c.checks++
	if c.checks <= c.timeouts {
		return fmt.Errorf("%w: %w", confsync.ErrUnchecked, context.DeadlineExceeded)
	}
	return c.verdict
}

// TestCheckOnBusyMachine: only a check that has run out of time is repeated, and not for ever.
func TestCheckOnBusyMachine(t *testing.T) {
	invalid := errors.New("invalid connection type")
	for name, c := range map[string]struct {
		config     slowConfig
		want       error
		wantChecks int
	}{
		"valid rules":        {slowConfig{timeouts: 2}, nil, 3},
		"invalid rules":      {slowConfig{timeouts: 1, verdict: invalid}, invalid, 2},
		"Postgres is down":   {slowConfig{verdict: confsync.ErrUnchecked}, confsync.ErrUnchecked, 1},
		"Postgres is frozen": {slowConfig{timeouts: 100}, confsync.ErrUnchecked, checkAttempts},
	} {
		err := checkEdits(t.Context(), &c.config, nil)
		if !errors.Is(err, c.want) || c.config.checks != c.wantChecks {
			t.Errorf("%s: %v after %d checks, want %v after %d", name, err, c.config.checks, c.want, c.wantChecks)
		}
	}
}
