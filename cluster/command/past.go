// SPDX-License-Identifier: Apache-2.0

package command

import (
	"errors"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// The descriptions of the commands that get data of an earlier time from the backups. restore replaces the cluster's
// data, and keeps the old until --finish or --undo. dump and copy leave the cluster alone. They are Verbatim: their
// arguments are those of pg_dump or postgres, apart from --at.

// Parameters of the commands that read the past.
var (
	Target = Param{Name: "at", Kind: KindText, Placeholder: "TARGET", Help: `a time with its zone, "10m ago", an LSN, point:NAME or latest`}
	Drops  = Param{Name: "drops", Help: "list the commits that dropped or truncated tables, each with the target just before it"}
	Since  = Param{Name: "since", Kind: KindDuration, Placeholder: "duration", Default: "24h0m0s", Help: "with --drops: how far to look back"}
)

func pastCommands() []Spec {
	return []Spec{
		{
			Op: cluster.OpRestore, Help: "take the running cluster back to an earlier time",
			Params: []Param{
				Target, Cancel, Timeout.withDefault("24h0m0s"),
				undo.described("go back to the data from before the last restore"), finish.described("delete the data from before the last restore"),
				MayLoseCommits.described("do it; without this, --at and --undo only show what would be lost, and --finish waits for a second copy of the new data"),
			},
			Build: buildRestore, Slow: true,
			Examples: []Example{
				{`--at "10m ago"`, "show what would be lost, and the command that does it"},
				{"--undo", "the same for a return to the data from before the restore"},
				{"--finish", "delete that data"},
			},
		},
		{
			Op: "dump", Help: "run pg_dump on the present data, or on that of an earlier time",
			Verbatim: true, Synopsis: "[--at TARGET] [ARGUMENTS OF pg_dump]",
			Examples: []Example{{`--at "10m ago" -t orders > orders.sql`, "one table, from the backups"}, {"-Fc shop > shop.dump", "a database as it is now"}},
		},
		{
			Op: "copy", Help: "run a single server with the data of an earlier time, for staging",
			Verbatim: true, Synopsis: "--at TARGET [ARGUMENTS OF postgres]",
			Examples: []Example{{"--at latest", "as the command of a container that has PGQUORUM_RESTORE_FROM"}},
		},
	}
}

func buildRestore(a Args) (cluster.Request, error) {
	r, err := build(a)
	r.RestoreTo = a.Text(Target)
	// Either a target that is not empty, or one of the other flags.
	if other := r.Undo || r.Finish || r.Cancel; other == a.Given(Target) || (!other && r.RestoreTo == "") {
		err = errors.New("give one of --at TARGET, --undo, --finish and --cancel")
	}
	return r, err
}

// CutTarget takes --at out of the arguments of a verbatim command. The target is empty only if that flag is absent.
func CutTarget(words []string) (target string, rest []string, err error) {
	for i := 0; i < len(words); i++ {
		flag, value, attached := strings.Cut(words[i], "=")
		switch {
		case words[i] == "--":
			return target, append(rest, words[i:]...), nil
		case flag != "--at":
			rest = append(rest, words[i])
			continue
		case !attached && i+1 < len(words):
			i++
			value = words[i]
		}
		if target = value; target == "" { // an unset variable in a script must not mean "now"
			return "", nil, errors.New("--at needs " + Target.Help)
		}
	}
	return target, rest, nil
}
