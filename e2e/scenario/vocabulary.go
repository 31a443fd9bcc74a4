// SPDX-License-Identifier: Apache-2.0

package scenario

import (
	"context"
	"fmt"
)

// stepKind is one kind of step. Its pattern has literals, choices (a|b), placeholders in capitals, and an optional tail
// in brackets.
type stepKind struct {
	pattern string
	means   string
	acts    bool   // it does something: rules and outages are counted from it
	only    string // the one world that has it
	why     string // only there
	call    func(context.Context, *play, Step) error
}

const (
	noTime    = "a container's clock is real: wait for a condition"
	noKernel  = "the kernel under the containers is that of the test"
	noGlance  = "on containers it is over before it is seen"
	noPlan    = "the faults of a seed's plan are the simulator's"
	threeOnly = "the shipped stack has three nodes with data"
)

// vocabulary lists all kinds of step.
var vocabulary = []stepKind{
	{pattern: "let NAME = NODE", means: "names a node for the rest of the scenario", call: func(ctx context.Context, p *play, s Step) error {
		n, err := p.node(ctx, s.Node)
		p.names[s.Name] = n
		return err
	}},
	{pattern: "write NUMBER", means: "waits until so many more writes are acknowledged", call: func(ctx context.Context, p *play, s Step) error {
		return p.w.Acked(ctx, int(s.Number))
	}},

	{pattern: "kill NODES container|postgres", acts: true, means: "sends SIGKILL to the whole container, which then stays down, or to the postmaster. `all` means all nodes that are up", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNodes(ctx, s.Node, func(ns ...string) error { return p.w.Kill(ctx, s.Word, ns...) })
	}},
	{pattern: "bounce NODES", acts: true, means: "kills process 1; the restart policy starts the container again", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNodes(ctx, s.Node, func(ns ...string) error { return p.w.Bounce(ctx, ns...) })
	}},
	{pattern: "stop NODES", acts: true, means: "sends SIGTERM and waits for the end. `all` means all nodes that are up", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNodes(ctx, s.Node, func(ns ...string) error { return p.w.Stop(ctx, ns...) })
	}},
	{pattern: "start NODES", acts: true, means: "starts nodes that are down", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNodes(ctx, s.Node, func(ns ...string) error { return p.w.Start(ctx, ns...) })
	}},
	{pattern: "reboot NODE", acts: true, only: Sim, why: noKernel, means: "its host crashes: WAL that was flushed may be gone", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Reboot(ctx, n) })
	}},
	{pattern: "freeze NODE container|postgres|postmaster|init", acts: true, means: "freezes the whole container, its Postgres, the first process of that alone, or process 1", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Freeze(ctx, s.Word, n) })
	}},
	{pattern: "thaw NODE", acts: true, means: "lets a frozen node go on", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Thaw(ctx, n) })
	}},
	{pattern: "cut NODE raft|replication|all [from OTHER]", acts: true, means: "cuts the connections of process 1, of Postgres, or of both, with all other nodes or with one", call: func(ctx context.Context, p *play, s Step) error {
		return p.cut(ctx, s)
	}},
	{pattern: "heal", acts: true, means: "ends every cut and freeze", call: func(ctx context.Context, p *play, _ Step) error { return p.w.Heal(ctx) }},
	{pattern: "wipe NODE", acts: true, means: "kills the node and removes its volume", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Wipe(ctx, n) })
	}},
	{pattern: "save NODE", acts: true, means: "copies the volume of a node that is down", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Save(ctx, n) })
	}},
	{pattern: "restore NODE", acts: true, means: "puts the copy in the volume's place", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Restore(ctx, n) })
	}},
	{pattern: "damage NODE wal", acts: true, only: Sim, why: "on containers, whether it is noticed depends on a race that no step can steer", means: "a node that is down cannot read the end of its WAL any more, from the last record on that all others have", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.DamageWAL(ctx, n) })
	}},
	{pattern: "drop NODE wal", acts: true, means: "removes all WAL that the node does not need itself", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.DropWAL(ctx, n) })
	}},
	{pattern: "grow NODE wal", acts: true, means: "makes a primary write WAL that needs no acknowledgement", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.GrowWAL(ctx, n) })
	}},
	{pattern: "block NODE replay", acts: true, means: "pauses replay on a standby", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.BlockReplay(ctx, n) })
	}},
	{pattern: "promote NODE", acts: true, means: "calls pg_promote(), as nobody should", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Promote(ctx, n) })
	}},
	{pattern: "switchover [to NODE]", acts: true, means: "a planned change of primary, to the best standby or to this node", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Switchover(ctx, n) })
	}},
	{pattern: "fault KIND NODE seed NUMBER", acts: true, only: Sim, why: noPlan, means: "a fault from the plan that a failing seed prints", call: func(ctx context.Context, p *play, s Step) error {
		return p.strike(ctx, s)
	}},
	{pattern: "at electing|elected|promoted|stopping|rewinding|cloning|changing STEP", means: "another step strikes in a window of the protocol, as soon as a node says that it is there: an election is open; somebody is elected, and not promoted yet; promoted, and lets no clients in yet; Postgres is being stopped for a switchover; a node is being rewound; it is being cloned; a change of the durability set is under way. What stands between this and `wait struck` may fail, because it is struck", call: func(ctx context.Context, p *play, s Step) error {
		return p.arm(ctx, s)
	}},
	{pattern: "pass DURATION", only: Sim, why: noTime, means: "lets time go by", call: func(ctx context.Context, p *play, s Step) error {
		return p.w.Pass(ctx, s.Duration)
	}},

	{pattern: "wait redundant", means: "until one primary serves and every other node streams from it", call: func(ctx context.Context, p *play, _ Step) error {
		return p.redundant(ctx)
	}},
	{pattern: "wait primary [is|not NODE]", means: "until clients are served, if given by this node or by another one", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error {
			return p.w.Serves(ctx, func(got string) error { return checkPrimary(s, got, n) })
		})
	}},
	{pattern: "wait ahead NODE [by NUMBER]", means: "until the node has WAL (at least so many bytes) that no other node has", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Ahead(ctx, n, max(1, s.Number)) })
	}},
	{pattern: "wait rule RULE [on NODE]", means: "until a node has followed a rule (docs/internals/rules.md) since the last step that did something", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Followed(ctx, s.Name, n) })
	}},
	{pattern: "wait rewinding NODE", only: Sim, why: noGlance, means: "until a rewind has changed a part of its data directory", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Rewinding(ctx, n) })
	}},
	{pattern: "wait struck", means: "until every `at` has struck. One whose window did not come, or was too short to be seen, is told and given up", call: func(ctx context.Context, p *play, _ Step) error {
		return p.struck(ctx)
	}},
	{pattern: "wait refused NODE", means: "until the cluster refuses the node because of its volume", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Refused(ctx, n) })
	}},

	{pattern: "expect primary is|not NODE", means: "this node is the primary, or another one is", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error {
			got, err := p.w.Primary(ctx)
			if err != nil {
				return err
			}
			return checkPrimary(s, got, n)
		})
	}},
	{pattern: "expect epoch +NUMBER [or more]", means: "there were so many changes of primary since the last such step, or since the cluster was first redundant", call: func(ctx context.Context, p *play, s Step) error {
		return p.epochs(ctx, s)
	}},
	{pattern: "expect no loss", means: "every acknowledged write is there exactly once; if the cluster is redundant, on every node", call: func(ctx context.Context, p *play, _ Step) error {
		return p.w.NoLoss(ctx)
	}},
	{pattern: "expect no second primary", means: "one node accepts writes, and no other does", call: func(ctx context.Context, p *play, _ Step) error { return p.w.OnePrimary(ctx) }},
	{pattern: "expect no write for DURATION", means: "no write is acknowledged for this long", call: func(ctx context.Context, p *play, s Step) error {
		return p.w.NoWrite(ctx, s.Duration)
	}},
	{pattern: "expect rule RULE [on NODE]", means: "a rule was followed since the last step that did something", call: func(ctx context.Context, p *play, s Step) error {
		return p.followed(ctx, s, true)
	}},
	{pattern: "expect no rule RULE [on NODE]", means: "it was not", call: func(ctx context.Context, p *play, s Step) error {
		return p.followed(ctx, s, false)
	}},
	{pattern: "outage below DURATION", means: "the longest time without an acknowledged write since the last step that did something. On containers it is only printed", call: func(ctx context.Context, p *play, s Step) error {
		return p.outage(ctx, s)
	}},
}

func checkPrimary(s Step, got, want string) error {
	if want != "" && (got == want) != (s.Word == "is") {
		return fmt.Errorf("%s is primary", got)
	}
	return nil
}
