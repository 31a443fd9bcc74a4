// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// `pgquorum demote` turns a cluster into a standby cluster: its primary stops for good, and each node then streams from
// another site. The request returns as soon as that is final. The command goes on to wait for the nodes, one after the
// other, because they may first have to rewind or clone.

// awaitDemotion waits until the nodes that were reachable before stream from the other site. That then has all their WAL.
func (c Call) awaitDemotion(ctx context.Context, before status.Doc) (string, error) {
	node, printer := c.client(), c.progressPrinter()
	left := slices.DeleteFunc(nodesOf(before), func(m status.Member) bool { return !m.Linked || m.Role == status.RoleWitness })
	var names []string
	anyData := cloneWait{begun: true, cloned: true} // as if a clone had finished, so that streaming alone ends the wait
	for w := anyData; len(left) > 0; {
		name := left[0].Name
		if !poll.Sleep(ctx, progressPoll) {
			return "", fmt.Errorf("demote: it is final, but %s does not stream yet: see pgquorum status", name)
		}
		d, err := node.status(ctx)
		if err != nil || d.Phase != status.PhaseFollowing { // this node closes its socket as it changes over
			continue
		}
		m := memberNamed(d, name)
		switch text, streams, err := w.observe(m, cloneTrouble(d, name), time.Now()); {
		case err != nil:
			return "", fmt.Errorf("demote: it is final, but %s does not stream: %w. See pgquorum status", name, err)
		case streams:
			names, left, w = append(names, name), left[1:], anyData
		case m.State == status.StateCloning, m.State == status.StateRewinding:
			printer.show(name+": "+text, time.Now())
		}
	}
	return "these nodes follow the other site as a standby cluster: " + strings.Join(names, ", "), nil
}
