// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/e2e/scenario"
)

// pendingStrike is a step that waits for its moment.
type pendingStrike struct {
	moment string
	do     func() error
}

const (
	strikePollInterval = 100 * time.Microsecond // how often moments are polled for: the shortest lasts as long as a message takes
	strikeWait         = 10 * time.Second
)

// At implements scenario.Faults.
func (s *scenarioWorld) At(ctx context.Context, moment string, do func(context.Context) error) error {
	s.strikes = append(s.strikes, pendingStrike{moment, func() error { return do(ctx) }})
	return nil
}

// strike runs the steps whose moment has come. One that cannot be taken any more, because its node is down, is missed.
func (s *scenarioWorld) strike() error {
	for {
		i := slices.IndexFunc(s.strikes, func(x pendingStrike) bool { return s.is(x.moment) })
		if i < 0 {
			return nil
		}
		x := s.strikes[i]
		s.strikes = slices.Delete(s.strikes, i, i+1) // the step lets time pass, and may come back here
		err := x.do()
		if s.check.err != nil {
			return s.check.err
		}
		if err != nil {
			s.missed = append(s.missed, fmt.Sprintf("%s: %v", x.moment, err))
		}
	}
}

// is asks all nodes that could answer.
func (s *scenarioWorld) is(moment string) bool {
	return slices.ContainsFunc(s.nodes, func(n *node) bool {
		if n.life == nil || n.life.m == nil || n.life.silent() {
			return false
		}
		d := api.Status(n.life.m.View())
		return scenario.InWindow(moment, &d)
	})
}

// Struck implements scenario.Faults.
func (s *scenarioWorld) Struck(context.Context) (missed []string, err error) {
	for end := s.now + strikeWait; err == nil && len(s.strikes) > 0 && s.now < end; {
		err = s.run(slice)
	}
	for _, x := range s.strikes {
		s.missed = append(s.missed, x.moment+": it has not come")
	}
	missed, s.missed, s.strikes = s.missed, nil, nil
	return missed, err
}
