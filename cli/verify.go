// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// `pgquorum verify` has each data node scrub its data: read all pages and verify their checksums. It then polls the
// status until every node has a result. The cluster may meanwhile repair a damaged node by a clone, after which its
// status shows no damage. The command must still fail, so it remembers the damage that it has seen, and watches the
// time of the last repair.

// verifyGrace is how long a node may be down before the wait for it fails. Its scrub resumes later.
const verifyGrace = time.Minute

// verify has nodes scrub their data, and prints each one's result.
func verify(ctx context.Context, c Call) int {
	a, code, done := c.parse(cluster.OpVerify)
	if done {
		return code
	}
	timeout := a.Duration(command.Timeout)
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if a.Given(command.Timeout) {
		ctx = limited
	}
	d, err := c.client().status(limited)
	if err != nil {
		return c.fail(err)
	}
	var waits []*scrubWait
	for _, name := range nodesToVerify(d, string(a.Node())) {
		if _, err := c.outcomeOf(limited, cluster.Request{Op: cluster.OpVerify, Target: cluster.NodeName(name)}, timeout); err != nil {
			code = c.fail(fmt.Errorf("%s: %w", name, err))
			continue
		}
		waits = append(waits, &scrubWait{name: name, repaired: scrubOf(memberNamed(d, name)).Repaired})
	}
	return max(code, c.awaitScrubs(ctx, waits))
}

func nodesToVerify(d status.Doc, only string) (names []string) {
	for _, m := range d.Members {
		if only == "" && m.Role != status.RoleWitness {
			names = append(names, m.Name)
		}
	}
	if len(names) == 0 {
		return []string{cmp.Or(only, d.Node)}
	}
	return slices.Compact(names)
}

func (c Call) awaitScrubs(ctx context.Context, waits []*scrubWait) (code int) {
	node, printer := c.client(), c.progressPrinter()
	for pace := poll.Begin(firstPoll); len(waits) > 0; {
		d, err := node.status(ctx)
		if err != nil {
			return c.fail(fmt.Errorf("verify: no result yet; the nodes continue, and pgquorum status shows any damage: %w", cmp.Or(ctx.Err(), err)))
		}
		var doing []string
		waits = slices.DeleteFunc(waits, func(w *scrubWait) bool {
			text, ended, clean := w.observe(memberNamed(d, w.name), time.Now())
			if !ended {
				doing = append(doing, w.name+": "+text)
				return false
			}
			fmt.Fprintln(c.Stdout, w.name+": "+text)
			printer.shown = "" // the next progress must not replace that line
			if !clean {
				code = exitFailure
			}
			return true
		})
		printer.show(strings.Join(doing, "; "), time.Now())
		if len(waits) > 0 {
			pace.Next(ctx)
		}
	}
	return code
}

// scrubOf returns a node's scrub. One that reports none counts as running, so that silence never reads as "no damage".
func scrubOf(m status.Member) status.Scrub { return *cmp.Or(m.Scrub, &status.Scrub{Running: true}) }

// scrubWait is the state of one node between polls.
type scrubWait struct {
	name      string
	repaired  string   // the time of the node's last repair, before the request
	damage    []string // at the last poll
	downSince time.Time
}

// observe processes the node's status from after the request. text is the progress, or the result.
func (w *scrubWait) observe(m status.Member, now time.Time) (text string, ended, clean bool) {
	s := scrubOf(m)
	up := m.State == status.StateServing || m.State == status.StateStreaming || m.State == status.StateCatchingUp
	repaired := s.Repaired != "" && s.Repaired != w.repaired
	// Damage is forgotten only if a running node withdraws it, and not because the node is down or was cloned.
	if len(s.Damage) > 0 || (up && !repaired) {
		w.damage = s.Damage
	}
	switch {
	case len(w.damage) > 0 && (!s.Running || !up || repaired || s.Failure != ""):
		return "DAMAGED; pgquorum status shows the repair\n  " + strings.Join(w.damage, "\n  "), true, false
	case repaired:
		return "DAMAGED, and repaired since; its log names the pages", true, false
	case s.Failure != "":
		return "not verified: " + s.Failure, true, false
	case !s.Running && s.HeadersOnly:
		return "no damage in the page headers; the data has no checksums", true, true
	case !s.Running:
		return "no damage", true, true
	case up || m.State == status.StateCloning:
		w.downSince = time.Time{}
		return cmp.Or(s.Progress, "verifying"), false, false
	}
	w.downSince = cmp.Or(w.downSince, now)
	if now.Sub(w.downSince) >= verifyGrace {
		return "not verified: it is " + m.State, true, false
	}
	return m.State, false, false
}
