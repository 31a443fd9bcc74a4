// SPDX-License-Identifier: Apache-2.0

package command

import (
	"errors"
	"fmt"

	"github.com/pgquorum/pgquorum/cluster"
)

// The descriptions of the commands that act on a cluster. Nothing is executed here. Each Spec gives a command's Params,
// its Route over HTTP and its Functions in SQL, and Build turns the arguments into the cluster.Request that a node
// executes. A command without a Route or Functions exists only on the command line.
//
// Slow marks a command that takes as long as the amount of data demands, and Awaited one whose SQL function waits for
// the result. No command prompts: one that could lose data needs an argument, such as --may-lose-commits, that accepts
// the loss.

// Parameters of the commands that manage the cluster.
var (
	Cancel         = Param{Name: "cancel", NotInBody: true, Help: "end the one in progress; Ctrl-C only ends the wait for it"} // DELETE over HTTP
	Wait           = Param{Name: "wait", NotInBody: true, Help: "show progress, and exit with 0 only when the backup is complete and restorable"}
	NoWait         = Param{Name: "no_wait", NotInBody: true, Help: "exit as soon as the clone begins"}
	checkOnly      = Param{Name: "check", Help: "only list what would differ from the source, or be lost"}
	MayLoseCommits = Param{Name: "may_lose_commits", Help: "delete the data even if it may hold commits that no other node has"}

	oneNode         = Node.positional().required("name the node")
	candidate       = Param{Name: Node.Name, JSON: "candidate", Kind: KindAnyNode, Placeholder: "NODE", Positional: true}
	mayLoseSlots    = Param{Name: "may_lose_slots", Help: "switch over even if the new primary lacks logical replication slots"}
	mayPause        = Param{Name: "may_pause", Help: "copy the unlogged tables even if that pauses writes for more than 5 s; not with --at"}
	mayLoseUnlogged = Param{Name: "may_lose_unlogged", Help: "empty the unlogged tables if their copy would take too long, or is impossible; not with --at"}
	mayStopWrites   = Param{Name: "may_stop_writes", Help: "clone it even if commits have to wait for that, as beside a witness"}
	drain           = Param{Name: "drain", Kind: KindDuration, Placeholder: "duration", Help: "how long open transactions may go on while new ones wait, from 500ms to 2m, and not with --at; default: PGQUORUM_DRAIN"}
	finish          = Param{Name: "finish"}
	undo            = Param{Name: "undo", Help: "roll back the last upgrade; without --may-lose-commits, only show what would be lost"}
	takeOver        = Param{Name: "take_over", Help: "if the existing backups may be another cluster's: leave them, and continue in a new folder"}
	transactionID   = Param{Name: "id", Kind: KindText, Placeholder: "ID", Positional: true, Missing: "give the id that the client saved before COMMIT"}
	oldCluster      = Param{Name: "cluster", Kind: KindText, Placeholder: "CLUSTER", Positional: true}
	at              = Param{
		Name: "at", JSON: "scheduled_at", Kind: KindTime, Placeholder: "TIME",
		Help: `schedule it for TIME: 03:00, "2027-01-30 03:00", RFC 3339 or +2h; in UTC, unless it has an offset`,
	}
)

// build makes the request of a command that has some of the parameters above. One that it lacks reads as the zero
// value. Parameters are looked up by name, so Node also finds candidate and oneNode.
func build(a Args) (r cluster.Request, err error) {
	r = cluster.Request{
		Target: a.Node(), At: a.Number(at), Cancel: a.Bool(Cancel), Undo: a.Bool(undo), Finish: a.Bool(finish),
		MayLose: a.Bool(MayLoseCommits), MayLoseSlots: a.Bool(mayLoseSlots), TakeOver: a.Bool(takeOver), Check: a.Bool(checkOnly),
		Transaction: a.Text(transactionID), Old: a.Text(oldCluster), MayStopWrites: a.Bool(mayStopWrites), DrainMS: a.Duration(drain).Milliseconds(),
		MayPause: a.Bool(mayPause), MayLoseUnlogged: a.Bool(mayLoseUnlogged),
	}
	switch {
	case r.Undo && r.Finish:
		err = errors.New("give --undo or --finish, not both")
	case r.Cancel && (r.Undo || r.Finish):
		err = errors.New("--cancel takes neither --undo nor --finish")
	case r.Cancel && (a.Given(at) || a.Given(Node)):
		err = errors.New("--cancel takes no node and no time")
	case a.Given(drain) && (r.Cancel || a.Given(at)):
		err = errors.New("--drain is for an immediate switchover: a scheduled one uses PGQUORUM_DRAIN")
	case (r.MayPause || r.MayLoseUnlogged) && (r.Cancel || a.Given(at)):
		err = errors.New("--may-pause and --may-lose-unlogged are for an immediate switchover")
	case a.Given(drain) && (a.Duration(drain) < cluster.MinDrain || a.Duration(drain) > cluster.MaxDrain):
		err = fmt.Errorf("--drain must be between %s and %s", cluster.MinDrain, cluster.MaxDrain)
	}
	return r, err
}

func manageCommands() []Spec {
	return []Spec{
		{
			Op: cluster.OpSwitchover, Help: "switch over to NODE, or to the best standby",
			Params: []Param{candidate, at, drain, mayLoseSlots, mayPause, mayLoseUnlogged, Cancel.described("cancel the scheduled one"), Timeout},
			Build:  build, Slow: true, Route: "POST /switchover",
			Functions: []Function{
				{Params: []Param{candidate}},
				{Suffix: "_at", Help: "schedule a switchover", Params: []Param{at.required("the time must not be null"), candidate, mayLoseSlots}},
				{Suffix: "_cancel", Help: "cancel the scheduled switchover", Implies: &Cancel},
			},
			Examples: []Example{
				{"", "now, to the best standby"},
				{"--drain 30s", "give open transactions 30 s to finish"},
				{"pg2 --at 03:00", "to pg2, the next time that it is 03:00 in UTC"},
				{"--at 03:00+01:00", "the same time of day, one hour east of UTC"},
				{"--at +2h", "in two hours"},
				{"--cancel", "cancel the scheduled switchover"},
			},
		},
		{
			Op: cluster.OpFailover, Help: "elect another primary immediately, without a clean shutdown of the old one",
			Params: []Param{MayLoseCommits.described("continue without the acknowledged commits that only lost nodes have"), Timeout},
			Build:  build, Route: "POST /failover", Functions: function(MayLoseCommits),
			Examples: []Example{{"", "replace a primary that cannot shut down cleanly"}},
		},
		{
			Op: cluster.OpPause, Help: "pause automatic failover: only commands change the primary",
			Params: []Param{Timeout}, Build: build, Route: "POST /pause", Functions: function(),
			Examples: []Example{{"", "before maintenance that would look like a failure"}},
		},
		{
			Op: cluster.OpResume, Help: "resume automatic failover",
			Params: []Param{Timeout}, Build: build, Route: "POST /resume", Functions: function(),
			Examples: []Example{{"", "after the maintenance"}},
		},
		{
			Op: cluster.OpRestart, Help: "restart Postgres on all nodes, standbys first, or only on NODE",
			Params: []Param{Node.positional().described("the one node to restart"), Cancel, Timeout.withDefault("1h0m0s")},
			Build:  build, Slow: true, Route: "POST /restart",
			Functions: []Function{{Params: []Param{Node}}, {Suffix: "_cancel", Help: "cancel the running restart", Implies: &Cancel}},
			Examples: []Example{
				{"", "put pending settings into effect on all nodes"},
				{"pg3", "restart only the Postgres of pg3"},
				{"--cancel", "leave out the nodes whose turn has not come"},
			},
		},
		{
			Op: cluster.OpReload, Help: "reload the configuration files of Postgres, and the secret files, on all nodes",
			Params: []Param{Node.positional().described("the one node that reloads"), Timeout},
			Build:  build, Route: "POST /reload", Functions: function(), Awaited: true,
			Examples: []Example{{"", "after an edit of a configuration file or of a secret"}, {"pg3", "only on pg3"}},
		},
		{
			Op: cluster.OpReinit, Help: "clone the standby NODE again",
			Params: []Param{
				oneNode.described("the standby to clone again"),
				MayLoseCommits,
				mayStopWrites,
				NoWait,
				Timeout.described("how long to wait for the result; the clone has no limit unless this is given"),
			},
			Build: build, Route: "POST /reinitialize",
			Functions: []Function{ // two, because a further argument would drop the grants of the first
				{Params: []Param{oneNode, MayLoseCommits}},
				{Suffix: "_stopping_writes", Help: "clone a standby even if commits have to wait for that", Params: []Param{oneNode, MayLoseCommits}, Implies: &mayStopWrites},
			},
			Examples: []Example{
				{"pg3", "clone pg3, and wait until it streams"},
				{"pg3 --no-wait", "only begin the clone"},
				{"pg2 --may-stop-writes", "clone the only standby"},
			},
		},
		{
			Op: cluster.OpRotateKeys, Help: "replace the cluster's certificates and keys without an outage",
			Params: []Param{finish.described("stop trusting the old CA, once all clients have the new one from pgquorum ca"), Timeout},
			Build:  build, Slow: true, Route: "POST /rotate-keys", Functions: function(finish),
			Examples: []Example{{"", "begin; then give clients the new output of pgquorum ca"}, {"--finish", "stop trusting the old CA"}},
		},
		{
			Op: cluster.OpAdd, Help: "allow a new node to join as NODE",
			Params: []Param{oneNode, Timeout}, Build: build, Route: "POST /member/add", Functions: function(oneNode),
			Examples: []Example{{"pg4", "allow pg4 to join, and then start its container"}},
		},
		{
			Op: cluster.OpRemove, Help: "remove NODE, running or not, and keep its data",
			Params: []Param{oneNode, Timeout}, Build: build, Route: "POST /member/remove", Functions: function(oneNode),
			Examples: []Example{{"pg4", "remove pg4, and then its container"}},
		},
		{
			Op: cluster.OpBackup, Help: "take a base backup now",
			Params: []Param{Wait, takeOver, Timeout.described("how long to wait for the result; --wait has no limit unless this is given")},
			Build:  build, Route: "POST /backup", Functions: function(),
			Examples: []Example{{"--wait", "before a risky change: succeeds once the backup can be restored"}},
		},
		{
			Op: cluster.OpUpgrade, Help: "upgrade the data to the major version of Postgres in the image",
			Params: []Param{
				undo, finish.described("delete the rollback copy of the last upgrade"), Cancel, Timeout,
				MayLoseCommits.described("with --undo: discard everything written since the upgrade; with --finish: do not wait for a second copy of the new data"),
			},
			Build: build, Slow: true,
			Examples: []Example{
				{"--timeout 3h", "after all nodes were started with the new image"},
				{"--undo", "show what a rollback would lose"},
				{"--finish", "delete the rollback copy"},
			},
		},
		{
			Op: cluster.OpReindex, Help: "rebuild the indexes affected by a collation change or a failover",
			Params: []Param{Timeout}, Build: build,
			Examples: []Example{{"", "when pgquorum status advises it"}},
		},
		{
			Op: cluster.OpVerify, Help: "search the data of all nodes, or of NODE, for damaged pages",
			Params:   []Param{Node.positional().described("the one node to verify"), Timeout.described("how long to wait for the search to begin; if given, also for its end")},
			Build:    build,
			Examples: []Example{{"", "exits with 0 if every node was read and has no damage"}, {"pg3", "after trouble with the disk of pg3"}},
		},
		{
			Op: cluster.OpMakeRoom, Help: "on a standby that is down for lack of disk space: delete its data and clone it again",
			Params: []Param{MayLoseCommits, Timeout}, Build: build,
			Examples: []Example{{"", "in the container of the standby whose disk is full"}},
		},
		{
			Op: cluster.OpTransaction, Help: "show whether transaction ID committed, even across a failover",
			Params: []Param{transactionID, JSON, Timeout},
			Build:  build, Route: "GET /transaction/ID", Functions: function(transactionID), ReadOnly: true,
			Examples: []Example{{`"$id"`, "after a lost connection, with the id that the client saved before COMMIT"}},
		},
		{
			Op: cluster.OpRecover, Help: "continue with this node alone, when the others are permanently lost",
			Params: []Param{oldCluster, Timeout}, Build: build,
			Examples: []Example{{"", "a dry run: shows what may be lost, and the command that does it"}},
		},
		{
			Op: cluster.OpUseMount, Help: "after the data mount was exchanged: make its contents the database",
			Params: []Param{Timeout}, Build: build, Slow: true,
			Examples: []Example{{"", "on the first node, after you have restored an archive of its volume"}},
		},
		{
			Op: cluster.OpUseClones, Help: "after the data mount was exchanged: fill it from the other nodes",
			Params: []Param{Timeout}, Build: build, Slow: true,
			Examples: []Example{{"", "on the first node, after you have replaced its disk"}},
		},
		{
			Op: cluster.OpPromote, Help: "stop following the server in PGQUORUM_FOLLOW, and take writes",
			Params:   []Param{MayLoseCommits.described("the source is lost: give up the commits that have not arrived here"), checkOnly, Timeout},
			Build:    build,
			Examples: []Example{{"--check", "while the source still runs"}, {"", "after a clean shutdown of the source"}, {"--may-lose-commits", "when the source is lost"}},
		},
		{
			Op: cluster.OpDemote, Help: "end writes, and follow the other site in PGQUORUM_FOLLOW",
			Params: []Param{
				MayLoseCommits.described("the other site was promoted already: discard the commits that it lacks"),
				mayLoseSlots.described("drop this cluster's logical replication slots"),
				NoWait.described("exit as soon as the demotion is final"),
				Timeout.described("how long to wait for the result; a rewind or clone has no limit unless this is given"),
			},
			Build:    build,
			Examples: []Example{{"", "before pgquorum promote on the other site"}, {"--may-lose-commits", "on a lost site that has come back"}},
		},
		{
			Op: cluster.OpLeave, Help: "end the cluster, and leave its data on this node for a single server",
			Params: []Param{
				MayLoseCommits.described("if no primary serves, leave with the data that this node has"),
				mayLoseSlots.described("go on if this node lacks logical replication slots of the primary"),
				Timeout,
			},
			Build:    build,
			Examples: []Example{{"", "on the node that has the original volume"}},
		},
	}
}
