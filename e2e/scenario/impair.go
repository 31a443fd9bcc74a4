// SPDX-License-Identifier: Apache-2.0

package scenario

import (
	"context"
	"errors"

	"github.com/pgquorum/pgquorum/tools/impair"
)

// imperfectWorld is a World whose links and disks can work badly, until Heal.
type imperfectWorld interface {
	Impair(ctx context.Context, dir impair.Direction, link impair.Link, nodes ...string) error
	ThrottleDisk(ctx context.Context, iops int, nodes ...string) error
}

func impairStep(pattern, means string, call func(context.Context, imperfectWorld, Step, []string) error) stepKind {
	return stepKind{pattern: pattern, means: means, acts: true, call: func(ctx context.Context, p *play, s Step) error {
		w, ok := p.w.(imperfectWorld)
		if !ok {
			return errors.New("this world has only perfect links and disks")
		}
		return p.withNodes(ctx, s.Node, func(nodes ...string) error { return call(ctx, w, s, nodes) })
	}}
}

func linkStep(tail, means string, link func(Step) impair.Link) stepKind {
	return impairStep("impair NODES out|in|both "+tail, means, func(ctx context.Context, w imperfectWorld, s Step, nodes []string) error {
		return w.Impair(ctx, impair.Direction(s.Word), link(s), nodes...)
	})
}

var impairSteps = []stepKind{
	linkStep("delay DURATION", "delays the packets that a node sends to the other nodes, those that it receives from them, or both",
		func(s Step) impair.Link { return impair.Link{Delay: s.Duration} }),
	linkStep("loss PERCENT", "loses this share of those packets",
		func(s Step) impair.Link { return impair.Link{Loss: int(s.Number)} }),
	linkStep("kbit RATE", "limits their bandwidth, in kbit/s",
		func(s Step) impair.Link { return impair.Link{Kbit: int(s.Number)} }),
	linkStep("mtu BYTES", "loses the larger ones, without an ICMP message",
		func(s Step) impair.Link { return impair.Link{MTU: int(s.Number)} }),
	impairStep("impair NODES disk iops RATE", "limits a node's disk to this many writes a second",
		func(ctx context.Context, w imperfectWorld, s Step, nodes []string) error {
			return w.ThrottleDisk(ctx, int(s.Number), nodes...)
		}),
}
