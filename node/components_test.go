// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"testing"
)

// TestComponentFails: a failed component ends the node. Components that are stopped report no error.
func TestComponentFails(t *testing.T) {
	broken := errors.New("broken")
	n := &node{fatal: make(chan error, 2)}
	stop := n.startComponents(t.Context(), []component{
		{"stopped", func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }},
		{"api", func(context.Context) error { return broken }},
	})
	if err := <-n.fatal; !errors.Is(err, broken) || err.Error() != "api: broken" {
		t.Errorf("the node exits with %v", err)
	}
	stop()
	if len(n.fatal) > 0 {
		t.Errorf("a component that was stopped: %v", <-n.fatal)
	}
}
