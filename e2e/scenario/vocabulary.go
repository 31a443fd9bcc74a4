// SPDX-License-Identifier: Apache-2.0

package scenario

import (
	"context"
	"fmt"
	"slices"
)

// stepKind is one kind of step. Its pattern has literals, choices (a|b), placeholders in capitals, and an optional tail
// in brackets.
type stepKind struct {
	pattern   string
	means     string
	acts      bool   // an action: rules and outages are counted from it
	only      string // the one world that has it
	why       string // the reason for that
	lifecycle bool   // it needs that header line
	call      func(context.Context, *play, Step) error
}

const (
	noTime    = "containers run in real time, so wait for a condition"
	noKernel  = "containers share the test's kernel"
	noGlance  = "on containers a rewind ends too quickly to observe"
	noPlan    = "fault plans belong to the simulator"
	threeOnly = "containers support only three data nodes, no witness"
)

// vocabulary lists all kinds of step.
var vocabulary = slices.Concat(faultSteps, walResetSteps, impairSteps, lifecycleSteps)

var faultSteps = []stepKind{
	{pattern: "let NAME = NODE", means: "names a node for the rest of the scenario", call: func(ctx context.Context, p *play, s Step) error {
		n, err := p.node(ctx, s.Node)
		p.names[s.Name] = n
		return err
	}},
	{pattern: "write NUMBER", means: "waits until this many more writes are acknowledged", call: func(ctx context.Context, p *play, s Step) error {
		return p.w.Acked(ctx, int(s.Number))
	}},

	{pattern: "kill NODES container|postgres", acts: true, means: "sends SIGKILL to the container, which stays down, or to the postmaster", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNodes(ctx, s.Node, func(ns ...string) error { return p.w.Kill(ctx, s.Word, ns...) })
	}},
	{pattern: "bounce NODES", acts: true, means: "kills PID 1; the restart policy restarts the container", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNodes(ctx, s.Node, func(ns ...string) error { return p.w.Bounce(ctx, ns...) })
	}},
	{pattern: "stop NODES", acts: true, means: "sends SIGTERM and waits for the container to exit", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNodes(ctx, s.Node, func(ns ...string) error { return p.w.Stop(ctx, ns...) })
	}},
	{pattern: "start NODES", acts: true, means: "starts nodes that are down", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNodes(ctx, s.Node, func(ns ...string) error { return p.w.Start(ctx, ns...) })
	}},
	{pattern: "reboot NODE", acts: true, only: Sim, why: noKernel, means: "crashes the node's host; flushed WAL may be lost", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Reboot(ctx, n) })
	}},
	{pattern: "freeze NODE container|postgres|postmaster|init", acts: true, means: "suspends the container, all PostgreSQL processes, the postmaster, or PID 1", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Freeze(ctx, s.Word, n) })
	}},
	{pattern: "thaw NODE", acts: true, means: "resumes a frozen node", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Thaw(ctx, n) })
	}},
	{pattern: "cut NODE raft|replication|all [from OTHER]", acts: true, means: "blocks the traffic of PID 1, of PostgreSQL, or of both, to all other nodes or to one", call: func(ctx context.Context, p *play, s Step) error {
		return p.cut(ctx, s)
	}},
	{pattern: "heal", acts: true, means: "ends every cut, freeze and impairment", call: func(ctx context.Context, p *play, _ Step) error { return p.w.Heal(ctx) }},
	{pattern: "wipe NODE", acts: true, means: "kills the node and removes its volume", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Wipe(ctx, n) })
	}},
	{pattern: "save NODE", acts: true, means: "copies the volume of a node that is down", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Save(ctx, n) })
	}},
	{pattern: "restore NODE", acts: true, means: "replaces the volume with the saved copy", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Restore(ctx, n) })
	}},
	{pattern: "damage NODE wal", acts: true, only: Sim, why: "on containers, detection depends on a race", means: "makes a stopped node's WAL unreadable, starting at the last record that all other nodes have", call: func(ctx context.Context, p *play, s Step) error {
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
	{pattern: "promote NODE", acts: true, means: "calls pg_promote(), bypassing the cluster", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Promote(ctx, n) })
	}},
	{pattern: "switchover [to NODE]", acts: true, means: "switches over to the best standby, or to this node", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Switchover(ctx, n) })
	}},
	{pattern: "fault KIND NODE seed NUMBER", acts: true, only: Sim, why: noPlan, means: "injects a fault from the plan that a failing seed prints", call: func(ctx context.Context, p *play, s Step) error {
		return p.strike(ctx, s)
	}},
	{pattern: "at electing|elected|promoted|stopping|rewinding|cloning|changing STEP", means: "triggers STEP as soon as a node reports this phase", call: func(ctx context.Context, p *play, s Step) error {
		return p.arm(ctx, s)
	}},
	{pattern: "pass DURATION", only: Sim, why: noTime, means: "advances the clock", call: func(ctx context.Context, p *play, s Step) error {
		return p.w.Pass(ctx, s.Duration)
	}},

	{pattern: "wait redundant", means: "waits until one primary serves and every other node streams from it", call: func(ctx context.Context, p *play, _ Step) error {
		return p.redundant(ctx)
	}},
	{pattern: "wait primary [is|not NODE]", means: "waits until a primary serves clients: any node, this node, or another one", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error {
			return p.w.Serves(ctx, func(got string) error { return checkPrimary(s, got, n) })
		})
	}},
	{pattern: "wait leader not primary", means: "waits until a primary serves, and another node leads Raft", call: func(ctx context.Context, p *play, _ Step) error {
		return p.w.Serves(ctx, func(primary string) error {
			leader, err := p.w.Leader(ctx)
			if err == nil && leader == primary {
				err = fmt.Errorf("%s also leads raft", primary)
			}
			return err
		})
	}},
	{pattern: "wait ahead NODE [by NUMBER]", means: "waits until the node has WAL (at least this many bytes) that no other node has", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Ahead(ctx, n, max(1, s.Number)) })
	}},
	{pattern: "wait rule RULE [on NODE]", means: "waits until a node has applied the rule since the last action", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Followed(ctx, s.Name, n) })
	}},
	{pattern: "wait rewinding NODE", only: Sim, why: noGlance, means: "waits until a rewind has changed part of the data directory", call: func(ctx context.Context, p *play, s Step) error {
		return p.withNode(ctx, s.Node, func(n string) error { return p.w.Rewinding(ctx, n) })
	}},
	{pattern: "wait struck", means: "waits until every `at` has triggered; a phase that was never observed is logged and skipped", call: func(ctx context.Context, p *play, _ Step) error {
		return p.struck(ctx)
	}},
	{pattern: "wait refused NODE", means: "waits until the cluster rejects the node because of its volume", call: func(ctx context.Context, p *play, s Step) error {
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
	{pattern: "expect epoch +NUMBER [or more]", means: "the epoch has advanced by this much since the last such step, or since the first `wait redundant`", call: func(ctx context.Context, p *play, s Step) error {
		return p.epochs(ctx, s)
	}},
	{pattern: "expect no loss", means: "every acknowledged write is present exactly once; on every node, if the cluster is redundant", call: func(ctx context.Context, p *play, _ Step) error {
		return p.w.NoLoss(ctx)
	}},
	{pattern: "expect no second primary", means: "exactly one node accepts writes", call: func(ctx context.Context, p *play, _ Step) error { return p.w.OnePrimary(ctx) }},
	{pattern: "expect no write for DURATION", means: "no write is acknowledged for this long", call: func(ctx context.Context, p *play, s Step) error {
		return p.w.NoWrite(ctx, s.Duration)
	}},
	{pattern: "expect rule RULE [on NODE]", means: "the rule was applied since the last action", call: func(ctx context.Context, p *play, s Step) error {
		return p.followed(ctx, s, true)
	}},
	{pattern: "expect no rule RULE [on NODE]", means: "the rule was not applied since the last action", call: func(ctx context.Context, p *play, s Step) error {
		return p.followed(ctx, s, false)
	}},
	{pattern: "outage below DURATION", means: "limits the longest gap between acknowledged writes since the last action; on containers the gap is only printed", call: func(ctx context.Context, p *play, s Step) error {
		return p.outage(ctx, s)
	}},
}

func checkPrimary(s Step, got, want string) error {
	if want != "" && (got == want) != (s.Word == "is") {
		return fmt.Errorf("%s is primary", got)
	}
	return nil
}
