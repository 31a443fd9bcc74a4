// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/scenario"
)

// trigger is a step that waits for its protocol window.
type trigger struct {
	moment string
	cancel context.CancelFunc // gives up if the window has not opened
	done   chan struct{}
	err    error
}

// Windows last a few milliseconds, and open some seconds into a failover.
const (
	triggerPollInterval = 2 * time.Millisecond
	triggerWait         = 15 * time.Second
	triggerLimit        = 30 * time.Second // for the step itself
)

// triggeredKey is the context key under which a triggered step finds the containers: there is no time to ask Docker.
type triggeredKey struct{}

func isTriggered(ctx context.Context) bool { return ctx.Value(triggeredKey{}) != nil }

// findContainer finds a node's container.
func (c *ScenarioCluster) findContainer(ctx context.Context, node string) (docker.Container, error) {
	if held, ok := ctx.Value(triggeredKey{}).(map[string]docker.Container); ok {
		if b, ok := held[node]; ok {
			return b, nil
		}
	}
	return c.Container(ctx, node)
}

// At implements scenario.Faults.
func (c *ScenarioCluster) At(ctx context.Context, moment string, do func(context.Context) error) error {
	held := map[string]docker.Container{}
	for _, n := range c.Nodes() {
		if !c.isRunning(ctx, n) {
			continue
		}
		box, err := c.Container(ctx, n)
		if err != nil {
			return err
		}
		if box.Address, err = box.IP(ctx); err != nil {
			return err
		}
		if _, err := c.Status(ctx, n); err == nil { // so that Doc finds it
			held[n] = box
		}
	}
	looking, give := context.WithCancel(ctx)
	s := &trigger{moment: moment, cancel: give, done: make(chan struct{})}
	c.triggers = append(c.triggers, s)
	go func() {
		defer close(s.done)
		s.err = c.waitWindow(looking, moment)
		if s.err != nil {
			return
		}
		ctx, cancel := context.WithTimeout(context.WithValue(ctx, triggeredKey{}, held), triggerLimit)
		defer cancel()
		s.err = do(ctx)
	}()
	return nil
}

// waitWindow waits until some node reports the protocol window.
func (c *ScenarioCluster) waitWindow(ctx context.Context, moment string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	seen := make(chan struct{}, len(c.Nodes()))
	for _, n := range c.Nodes() {
		go func() {
			for tick := time.NewTicker(triggerPollInterval); ctx.Err() == nil; <-tick.C {
				d, err := c.Doc(ctx, n)
				if err == nil && scenario.InWindow(moment, &d) {
					seen <- struct{}{}
					return
				}
				if err != nil { // it is down, or frozen, or another process by now
					time.Sleep(50 * time.Millisecond)
					_, _ = c.Status(ctx, n)
				}
			}
		}()
	}
	select {
	case <-seen:
		return nil
	case <-ctx.Done():
		return errors.New("no node reported the window")
	}
}

// Struck implements scenario.Faults.
func (c *ScenarioCluster) Struck(ctx context.Context) (missed []string, err error) {
	late, cancel := context.WithTimeout(ctx, triggerWait)
	defer cancel()
	for _, s := range c.triggers {
		select {
		case <-s.done:
		case <-late.Done():
			s.cancel()
			<-s.done
		}
		s.cancel()
		if s.err != nil {
			missed = append(missed, fmt.Sprintf("%s: %v", s.moment, s.err))
		}
	}
	c.triggers = nil
	return missed, ctx.Err()
}
