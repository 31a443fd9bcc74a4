// SPDX-License-Identifier: Apache-2.0

package command

import (
	"errors"
	"fmt"
	"strings"
)

// The descriptions, for parsing and help, of the commands that look at a cluster. None of them becomes a
// cluster.Request, so they have no Build. A cluster is redundant if it can lose any one node, and an epoch is the term
// of office of one primary.

// Parameters of the commands that inspect the cluster.
var (
	Watch = Param{Name: "watch", Short: "w", Help: "repeat until interrupted"}
	Every = Param{Name: "every", Kind: KindDuration, Placeholder: "duration", Default: "1s", Help: "interval for --watch"}
	Epoch = Param{Name: "epoch", Kind: KindText, Placeholder: "EPOCH", Positional: true}
	PID   = Param{Name: "pid", Kind: KindText, Placeholder: "PID", Positional: true, Missing: "PID must be a number from the column pid of pg_stat_activity"}

	Verbose   = Param{Name: "verbose", Short: "v", Help: "also show versions, epochs, timelines, leases and the last decision"}
	Condition = Param{Name: "condition", Kind: KindText, Placeholder: "CONDITION", Positional: true, Help: "what --wait waits for: redundant (the default) or primary"}
)

// The values of Condition.
const (
	UntilPrimary   = "primary"
	untilRedundant = "redundant"
)

func inspectCommands() []Spec {
	return []Spec{
		{
			Op: "status", Help: "show the cluster as this node sees it (--watch: live; --wait: once it is redundant)",
			Params: []Param{
				Condition, JSON, Verbose, Watch, Every, Timeout.described("how long --wait waits before it exits with 1"),
				Wait.described("first wait until CONDITION holds: redundant (the default) or primary"),
			},
			Words: statusWords,
			Examples: []Example{
				{"-w", "follow a failover or a restart live"}, {"--json", "for scripts; the exit code is 2 without a primary"},
				{"--wait", "wait until any one node can be lost"}, {"--wait primary --timeout 1m", "wait until the cluster accepts writes"},
			},
		},
		{
			Op: "doctor", Help: "check all nodes for problems and suggest fixes",
			Params:   []Param{JSON},
			Examples: []Example{{"", "check all nodes; the exit code is 1 if there is a problem"}, {"--json", "the same checks, for scripts"}},
		},
		{
			Op: "history", Help: "list failovers and switchovers with their outage and cause",
			Params:   []Param{JSON},
			Examples: []Example{{"", "one line for each change of primary"}},
		},
		{
			Op: "explain", Help: "explain the last failover or switchover, or that of EPOCH",
			Params:   []Param{Epoch, JSON},
			Examples: []Example{{"", "the last change of primary"}, {"2", "the one that began epoch 2"}},
		},
		{
			Op: "discarded", Help: "list transactions discarded after a failover, and where their rows are saved",
			Params:   []Param{JSON},
			Examples: []Example{{"", "after a failover, see what the old primary gave up"}},
		},
		{
			Op: "client", Help: "show the address of the client of backend PID, even behind a gateway",
			Params:   []Param{PID, JSON, Node.described("the backend runs on NODE, not on the primary")},
			Examples: []Example{{"4711", "for a pid in pg_stat_activity on the primary"}, {"4711 --node pg2", "for one on a standby"}},
		},
		{
			Op: "backups", Help: "list what can be restored from PGQUORUM_BACKUP",
			Params:   []Param{JSON, Drops, Since},
			Examples: []Example{{"", "list the base backups and the times that can be restored"}, {"--drops", "find the moment before a table was dropped"}},
		},
		{
			Op: "report", Help: "print status, history and settings for a bug report, without secrets",
			Params:   []Param{JSON},
			Examples: []Example{{"> report.txt", "save it, to attach it to a bug report"}},
		},
		{
			Op: "psql", Help: "connect psql to the primary, from any node",
			Verbatim: true, Synopsis: "[ARGUMENTS OF psql]",
			Examples: []Example{{"", "an interactive session"}, {"-d shop -c 'SELECT count(*) FROM orders'", "one statement"}},
		},
	}
}

func statusWords(words []string, a Args) error {
	switch condition := strings.ToLower(strings.Join(words, " ")); {
	case a.Bool(Wait) && a.Bool(Watch):
		return errors.New("give --wait or --watch, not both")
	case a.Given(Timeout) && !a.Bool(Wait):
		return errors.New("--timeout needs --wait")
	case len(words) == 0:
		return nil
	case !a.Bool(Wait):
		return fmt.Errorf("unexpected argument %q", words[0])
	case condition == UntilPrimary, condition == untilRedundant:
		return a.Add(Condition, condition)
	default:
		return fmt.Errorf("cannot wait for %q: give primary or redundant, and a time limit with --timeout", condition)
	}
}
