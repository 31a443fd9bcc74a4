// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// commandTimeout ends the wait for a command that a mishap holds up. Its outcome is then unknown, which is no fault.
const commandTimeout = "60s"

// effect is what a command changes.
type effect struct {
	read func(ctx context.Context, primary status.Doc) (string, error)
	// done reports whether two readings show the effect.
	done func(before, after string) bool
	// spontaneous: the cluster may also do this by itself, so a change after a refusal counts only without a mishap.
	spontaneous bool
}

func becomes(want string) func(_, after string) bool {
	return func(_, after string) bool { return after == want }
}

func changes(before, after string) bool { return before != after }

// eachChanges compares lists of words.
func eachChanges(before, after string) bool {
	return !slices.ContainsFunc(strings.Fields(after), func(word string) bool { return slices.Contains(strings.Fields(before), word) })
}

func reading(read func(status.Doc) string) func(context.Context, status.Doc) (string, error) {
	return func(_ context.Context, d status.Doc) (string, error) { return read(d), nil }
}

// effectOf returns the effect of a request, or nil if only later steps can show it.
func (w *world) effectOf(r cluster.Request, a command.Args) *effect {
	target := string(r.Target)
	switch r.Op {
	case cluster.OpConfigSet, cluster.OpConfigReset:
		return w.settingEffect(a.Text(command.Settings), r.Config.Set[a.Text(command.Settings)])
	case cluster.OpHBAAdd, cluster.OpHBARemove: // the rules reject one guest
		return &effect{done: becomes(map[cluster.Op]string{cluster.OpHBAAdd: rejected, cluster.OpHBARemove: admitted}[r.Op]),
			read: func(ctx context.Context, d status.Doc) (string, error) {
				return w.access(ctx, d.Primary, strings.Fields(r.Config.Rule)[2])
			}}
	case cluster.OpPause, cluster.OpResume:
		return &effect{done: becomes(fmt.Sprint(r.Op == cluster.OpPause)), read: reading(func(d status.Doc) string { return fmt.Sprint(d.Paused) })}
	case cluster.OpRemove:
		return &effect{done: becomes("false"), read: reading(func(d status.Doc) string {
			return fmt.Sprint(slices.ContainsFunc(d.Members, func(m status.Member) bool { return m.Name == target }))
		})}
	case cluster.OpSwitchover:
		return &effect{done: changes, spontaneous: true, read: reading(func(d status.Doc) string { return lastEpochOf(d, target) })}
	case cluster.OpRestart:
		return &effect{done: eachChanges, spontaneous: true, read: reading(func(status.Doc) string { return w.startTimes(target) })}
	case cluster.OpReinit:
		return &effect{done: changes, spontaneous: true, read: reading(func(status.Doc) string { return modified(w.dataFile(target, "PG_VERSION")).String() })}
	case cluster.OpRotateKeys: // a repeated command succeeds too, so what counts is whether an old CA is still trusted
		return &effect{done: becomes(fmt.Sprint(!r.Finish)), read: func(ctx context.Context, d status.Doc) (string, error) {
			pem, err := w.Exec(ctx, d.Primary, "pgquorum ca")
			return fmt.Sprint(strings.Count(pem, "BEGIN CERTIFICATE") > 1), err
		}}
	case cluster.OpBackup:
		if a.Bool(command.Wait) {
			return &effect{done: changes, spontaneous: true, read: reading(func(status.Doc) string { return w.newestObject("backups/*.json") })}
		}
	default:
	}
	return nil
}

// settingEffect reads the value in the primary's files. It must be in force too, unless it needs a restart.
func (w *world) settingEffect(name, value string) *effect {
	return &effect{done: becomes(value), read: func(ctx context.Context, d status.Doc) (string, error) {
		return w.query(ctx, d.Primary, `select coalesce((select case when context = 'postmaster' then f.setting else current_setting(name) end
			from pg_file_settings f join pg_settings using (name) where name = '`+name+`' and f.sourcefile like '%auto.conf' order by seqno desc limit 1), '')`)
	}}
}

// lastEpochOf returns the last epoch in which a node, or any node, became the primary.
func lastEpochOf(d status.Doc, node string) string {
	for _, c := range slices.Backward(d.Changes) {
		if node == "" || c.Primary == node {
			return fmt.Sprint(c.Epoch)
		}
	}
	return ""
}

// startTimes lists when the Postgres of one node, or of each, last started.
func (w *world) startTimes(only string) (list string) {
	for _, node := range w.data {
		if only == "" || only == node {
			list += fmt.Sprintf("%s@%d ", node, modified(w.dataFile(node, "postmaster.opts")).UnixMilli())
		}
	}
	return list
}

// dataFile returns the path on this host of a file in a node's data directory, or "" if there is no such directory.
func (w *world) dataFile(node, name string) string {
	if dirs, _ := filepath.Glob(filepath.Join(w.options.Volumes[node], "[1-9]*", "docker")); len(dirs) == 1 {
		return filepath.Join(dirs[0], name)
	}
	return ""
}

func modified(path string) time.Time {
	if info, err := os.Stat(path); err == nil {
		return info.ModTime()
	}
	return time.Time{}
}

// runningCommand is a command whose result has not been checked yet.
type runningCommand struct {
	line   string
	effect *effect
	before string
	quiet  bool // the cluster was redundant at its start, and no node was killed since
	ended  chan struct{}
	result docker.Result
	err    error
}

// observe reads an effect, once there is a primary to ask.
func (w *world) observe(ctx context.Context, e *effect) (value string, d status.Doc, err error) {
	err = w.Poll(ctx, "a primary that answers", func(ctx context.Context) (err error) {
		if d, err = w.primaryStatus(ctx); err == nil && e != nil {
			value, err = e.read(ctx, d)
		}
		return err
	})
	return value, d, err
}

func parseCommand(line string) (cluster.Request, command.Args, error) {
	for _, s := range command.All() {
		if rest, found := strings.CutPrefix(line+" ", string(s.Op)+" "); found {
			a, err := s.Parse(strings.Fields(rest), time.Now())
			r, errRequest := s.Request(a)
			return r, a, cmp.Or(err, errRequest)
		}
	}
	return cluster.Request{}, nil, errors.New("there is no such command")
}

// BeginCommand returns once the node, or for "" any node, has received the command.
func (w *world) BeginCommand(ctx context.Context, line, node string) error {
	r, a, err := parseCommand(line)
	if err != nil {
		return err
	}
	c := &runningCommand{line: line, effect: w.effectOf(r, a), ended: make(chan struct{})}
	var d status.Doc
	if c.before, d, err = w.observe(ctx, c.effect); err != nil {
		return err
	}
	reachable := slices.DeleteFunc(d.Members, func(m status.Member) bool { return m.State == status.StateUnreachable })
	node = cmp.Or(node, reachable[w.random.IntN(len(reachable))].Name)
	since := time.Now().Format(time.RFC3339Nano)
	w.command, c.quiet = c, d.Redundant
	go func() {
		defer close(c.ended)
		c.result, c.err = w.pgquorum(ctx, node, line+" --timeout "+commandTimeout)
	}()
	return w.Poll(ctx, node+" to receive the command", func(ctx context.Context) error {
		select {
		case <-c.ended:
			return nil
		default:
			log, err := docker.Command(ctx, "logs", "--since", since, w.ContainerOf(node).ID)
			return cmp.Or(err, harness.ErrorIf(!strings.Contains(log.Stdout+log.Stderr, "command received"), "it is not in the log"))
		}
	})
}

// Mark is called before each fault.
func (w *world) Mark(ctx context.Context) error {
	if w.command != nil {
		w.command.quiet = false
	}
	return w.ScenarioCluster.Mark(ctx)
}

// printedResponse reads a command's result as a user does, who cannot tell a failure from an unknown outcome.
func printedResponse(code int, lastLine string) cluster.Response {
	r := cluster.Response{OK: code == 0, Msg: lastLine, Outcome: cluster.OutcomeUnknown}
	if r.OK {
		r.Outcome = cluster.OutcomeDone
	} else if strings.HasSuffix(lastLine, cluster.NothingDoneSuffix) {
		r.Outcome = cluster.OutcomeRefused
	}
	return r
}

// EndCommand checks the result. Unless failure is empty, the command must fail with that text.
func (w *world) EndCommand(ctx context.Context, failure string) error {
	c := w.command
	w.command = nil
	if c == nil {
		return errors.New("no command was begun")
	}
	<-c.ended
	lines := strings.Split(strings.TrimSpace(c.result.Stderr+c.result.Stdout), "\n")
	answer := printedResponse(c.result.Code, lines[len(lines)-1])
	w.say(fmt.Sprintf("  %s: %s", answer.Outcome, answer.Msg))
	if failure != "" && (answer.OK || !strings.Contains(answer.Msg, failure)) {
		return cmp.Or(c.err, fmt.Errorf("%s is %s: %s", c.line, answer.Outcome, answer.Msg))
	}
	e := c.effect
	if c.err != nil || e == nil || answer.Outcome == cluster.OutcomeUnknown || (!answer.OK && e.spontaneous && (!c.quiet || len(w.undo) > 0)) {
		return c.err
	}
	// The node that answers may have applied a log entry just before the primary does.
	w.noticedBy[claimCommand] = time.Now().Add(cluster.StatusFresh)
	return w.hold(ctx, claimCommand, func(ctx context.Context) (made bool, err error) {
		after, _, err := w.observe(ctx, e)
		if err == nil && ((answer.OK && !e.done(c.before, after)) || (!answer.OK && after != c.before)) {
			return true, fmt.Errorf("%s is %s, but what it changes went from %q to %q", c.line, answer.Outcome, c.before, after)
		}
		return err == nil, err
	})
}
