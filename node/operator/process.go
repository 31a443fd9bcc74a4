// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// Some commands concern pgquorum's own process on each node, and not Postgres or raft's state: the log level, and the
// secrets that authenticate the links. They are sent to all members at once, and equal answers are merged into one
// sentence.
//
// A secret is replaced by a rotation: each node reads the next value from its file, and accepts the old one too, until
// all members and gateways have the next.

// Process is pgquorum itself on this node, which may be a witness. Its methods name the variables that have changed.
type Process interface {
	ReloadSecrets() (changed, notes []string, err error)
	AcceptSecret(sealed string) (changed []string, err error)
	FinishRotation() (unfinished []string)
	SetLogLevel(string) error
}

// The two steps of a reload that concern secrets.
const (
	opReloadSecrets  cluster.Op = "reload secrets"
	opFinishRotation cluster.Op = "finish rotation"
)

func isProcessOp(op cluster.Op) bool {
	return op == opReloadSecrets || op == opFinishRotation || op == cluster.OpLogLevel || op == cluster.OpAcceptSecret
}

// A rotation waits for the gateways, which read their files every two seconds.
const (
	rotationWait = 8 * time.Second
	rotationPoll = 250 * time.Millisecond
)

// processes executes the commands that every member takes by itself.
type processes struct{ *Service }

// processReport is one node's answer.
type processReport struct {
	Changed []string `json:"changed,omitempty"`
	Notes   []string `json:"notes,omitempty"`
	Failure string   `json:"failure,omitempty"`
}

func (p processes) here(r cluster.Request) (out processReport) {
	var err error
	switch r.Op {
	case opReloadSecrets:
		out.Changed, out.Notes, err = p.opt.Process.ReloadSecrets()
	case opFinishRotation:
		out.Notes = p.opt.Process.FinishRotation()
	case cluster.OpAcceptSecret:
		out.Changed, err = p.opt.Process.AcceptSecret(r.Sealed)
	default:
		out.Changed, err = []string{r.LogLevel}, p.opt.Process.SetLogLevel(r.LogLevel)
	}
	if err != nil {
		out.Changed, out.Failure = nil, err.Error()
	}
	return out
}

// byText has the nodes to which each text applies.
type byText map[string][]string

func (b byText) add(node cluster.NodeName, texts ...string) {
	for _, text := range texts {
		if text != "" {
			b[text] = append(b[text], string(node))
		}
	}
}

// sentences formats each text, followed by its nodes.
func (b byText) sentences(format string) (all []string) {
	for _, text := range slices.Sorted(maps.Keys(b)) {
		all = append(all, fmt.Sprintf(format, text, strings.Join(slices.Sorted(slices.Values(b[text])), ", ")))
	}
	return all
}

const (
	onNodes  = "On %[2]s, %[1]s"
	noAnswer = "No answer from %[2]s: %[1]s"
)

type processReports struct{ changed, notes, failures, silent byText }

// ask asks nodes at the same time.
func (p processes) ask(ctx context.Context, nodes []cluster.NodeName, r cluster.Request) processReports {
	ctx, cancel := context.WithTimeout(ctx, 4*peerWait) // a busy node takes seconds to stretch a secret
	defer cancel()
	reports, errs := make([]processReport, len(nodes)), make([]error, len(nodes))
	var asking sync.WaitGroup
	for i, name := range nodes {
		asking.Go(func() {
			if name == p.opt.Name {
				reports[i] = p.here(r)
			} else {
				reports[i], errs[i] = p.askPeer[processReport](ctx, name, r)
			}
		})
	}
	asking.Wait()
	all := processReports{byText{}, byText{}, byText{}, byText{}}
	for i, name := range nodes {
		all.changed.add(name, reports[i].Changed...)
		all.notes.add(name, reports[i].Notes...)
		all.failures.add(name, reports[i].Failure)
		if errs[i] != nil {
			all.silent.add(name, errs[i].Error())
		}
	}
	return all
}

// targets returns the named node, or all members. A node that is in no cluster reaches only itself.
func (p processes) targets(name cluster.NodeName) (nodes []cluster.NodeName, err error) {
	var st *cluster.State
	if p.node.Running() || p.following() {
		st = p.node.View().State
	}
	switch {
	case st == nil && cmp.Or(name, p.opt.Name) == p.opt.Name:
		return []cluster.NodeName{p.opt.Name}, nil
	case st == nil:
		return nil, fmt.Errorf("this node cannot ask %s: run the command there", name)
	case name != "" && st.MemberNamed(name) == nil:
		return nil, fmt.Errorf("%s is not a member of this cluster", name)
	}
	for _, m := range st.Members {
		if name == "" || name == m.Name {
			nodes = append(nodes, m.Name)
		}
	}
	return nodes, nil
}

// change sets the log level, or announces a secret.
func (p processes) change(ctx context.Context, r cluster.Request) cluster.Response {
	nodes, err := p.targets(r.Target)
	if err != nil {
		return refusal(err)
	}
	format := "the log level is %s on %s, until the next start"
	if r.Op == cluster.OpAcceptSecret {
		format = "that %s is accepted on %s, until the next start"
	}
	all, outcome := p.ask(ctx, nodes, r), cluster.OutcomeDone
	failures := slices.Concat(all.failures.sentences(onNodes), all.silent.sentences(noAnswer))
	if len(failures) > 0 {
		outcome = cluster.OutcomeFailed
	} else if len(all.changed) == 0 {
		return refusal(errors.New("no node has a PGQUORUM_GATEWAY_KEY to replace"))
	}
	return outcome.Response(strings.Join(append(all.changed.sentences(format), failures...), ". "))
}

// reload reads the secrets first: they may be what keeps a node from linking.
func (p processes) reload(ctx context.Context, r cluster.Request) (cluster.Response, error) {
	nodes, _ := p.targets(r.Target) // execute refuses a wrong name
	all := p.ask(ctx, nodes, cluster.Request{Op: opReloadSecrets})
	lines := slices.Concat(all.changed.sentences("A new %s is in use on %s"), all.notes.sentences(onNodes), all.failures.sentences(onNodes))
	if len(all.changed) > 0 {
		lines = append(lines, p.awaitRotation(ctx, nodes)...)
	}
	res, err := p.execute(ctx, r)
	if err != nil || len(lines) == 0 {
		return res, err
	}
	outcome := res.Outcome
	if outcome == cluster.OutcomeRefused && len(all.changed) > 0 {
		outcome, res.Msg = cluster.OutcomeDone, "Postgres has not reloaded: "+res.Reason()
	}
	if len(all.failures) > 0 {
		outcome = cluster.OutcomeFailed
	}
	return outcome.Response(strings.Join(append(lines, res.Reason()), ".\n")), nil
}

// awaitRotation says whether the old values still count. The nodes finish a rotation without this command too.
func (p processes) awaitRotation(ctx context.Context, nodes []cluster.NodeName) (lines []string) {
	patience, cancel := context.WithTimeout(ctx, rotationWait)
	defer cancel()
	if poll.Until(patience, rotationPoll, func() (bool, error) {
		all := p.ask(ctx, nodes, cluster.Request{Op: opFinishRotation})
		lines = slices.Concat(all.notes.sentences(onNodes), all.silent.sentences(noAnswer))
		return len(lines) == 0, nil
	}) == nil {
		return []string{"These nodes no longer accept the old value"}
	}
	return lines
}
