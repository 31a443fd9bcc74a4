// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster/command"
)

func asksForUsage(arg string) bool { return arg == "help" || arg == "-h" || arg == "--help" }

// helpCommand describes all commands, a group of them, or one.
func helpCommand(in invocation) int {
	if len(in.args) == 0 || asksForUsage(in.args[0]) {
		usage(in.stdout)
		return exitOK
	}
	s, _, found := findCommand(in.args)
	if !found {
		return unknownCommand(append(slices.Clone(in.args), "--help"), in)
	}
	fmt.Fprint(in.stdout, s.HelpText())
	return exitOK
}

func usage(w io.Writer) {
	fmt.Fprint(w, "usage: pgquorum COMMAND [ARGUMENTS]\n")
	for _, s := range command.Sections() {
		fmt.Fprintf(w, "\n%s:\n", s.Title)
		listCommands(w, s.Commands)
	}
	fmt.Fprint(w, "\nOptions and examples: pgquorum help COMMAND\nProblems and their [codes]: docs/guides/troubleshooting.md\n")
}

func listCommands(w io.Writer, commands []command.Spec) {
	width := len("member remove")
	for _, c := range commands {
		width = max(width, len(c.Op))
	}
	for _, c := range commands {
		fmt.Fprintf(w, "  %-*s %s\n", width, c.Op, c.Help)
	}
}

// unknownCommand handles a command group such as "member" without a subcommand, the verbs of other tools, and typos.
func unknownCommand(args []string, in invocation) int {
	all, typed := command.All(), args[0]
	if below := slices.DeleteFunc(slices.Clone(all), func(c command.Spec) bool { return !strings.HasPrefix(string(c.Op), typed+" ") }); len(below) > 0 {
		switch {
		case len(args) == 1:
			groupUsage(in.stderr, typed, below)
			return exitUsage
		case asksForUsage(args[1]):
			groupUsage(in.stdout, typed, below)
			return exitOK
		}
		typed += " " + args[1]
	}
	fmt.Fprintf(in.stderr, "pgquorum: unknown command %q\n", typed)
	near := func(c command.Spec) int { return editDistance(typed, string(c.Op)) }
	all = slices.DeleteFunc(all, func(c command.Spec) bool { return near(c) > max(1, len(typed)/3) })
	if hint := verbHint(typed); hint != "" {
		fmt.Fprintln(in.stderr, hint)
	} else if len(all) > 0 {
		fmt.Fprintf(in.stderr, "Did you mean: pgquorum %s\n", slices.MinFunc(all, func(a, b command.Spec) int { return near(a) - near(b) }).Op)
	}
	fmt.Fprintln(in.stderr, "All commands: pgquorum help")
	return exitUsage
}

// groupUsage lists the commands of a group, with the first example of each.
func groupUsage(w io.Writer, group string, commands []command.Spec) {
	fmt.Fprintf(w, "usage: pgquorum %s COMMAND [ARGUMENTS]\n\n", group)
	listCommands(w, commands)
	fmt.Fprint(w, command.ExamplesText(1, commands...))
}

// verbHint says what takes the place of a verb of patronictl, kubectl cnpg or pg_ctl, or returns "".
func verbHint(verb string) string {
	switch verb {
	case "list", "ls", "topology", "members", "member list", "member ls", "nodes", "cluster":
		return "To list the nodes: pgquorum status"
	case "edit-config", "config edit", "set":
		return "To change settings: pgquorum config set NAME=VALUE, or ALTER SYSTEM on the primary. For pg_hba.conf: pgquorum hba add"
	case "show-config", "config get", "config list", "show":
		return "To show settings: pgquorum config show. For pg_hba.conf: pgquorum hba list"
	case "config unset", "config delete", "config remove":
		return "To remove a setting: pgquorum config reset NAME"
	case "config reload":
		return "To reload the configuration files: pgquorum reload"
	case "hba show", "hba ls":
		return "To list the rules: pgquorum hba list"
	case "hba delete", "hba rm":
		return "To remove a rule: pgquorum hba remove N"
	case "flush":
		return "To cancel a scheduled switchover: pgquorum switchover --cancel. To end a rolling restart: pgquorum restart --cancel"
	case "dsn":
		return "Clients connect to the gateway, which follows the primary (docs/guides/connect.md). For the nodes' addresses: pgquorum status --json"
	case "query", "sql":
		return "To run SQL on the primary: pgquorum psql -c 'SELECT 1'"
	case "remove":
		return "To remove a node: pgquorum member remove NODE. A cluster has no state outside its volumes"
	case "add", "join":
		return "To allow a new node to join: pgquorum member add NODE"
	case "destroy", "reinitialize", "rebuild", "clone":
		return "To clone a standby again: pgquorum reinit NODE. To remove it: pgquorum member remove NODE"
	case "maintenance", "unpause":
		return "To turn automatic failover off: pgquorum pause. To turn it on: pgquorum resume"
	case "certificate":
		return "For the CA certificate: pgquorum ca. For new certificates: pgquorum rotate-keys"
	case "logs":
		return "The log is the container's: docker logs. For failovers and their causes: pgquorum history"
	case "start", "stop", "hibernate", "fencing":
		return "Postgres starts and stops with its container: docker compose start, docker compose stop"
	case "demote-cluster", "promote-cluster":
		return "To make a cluster the standby of another site: pgquorum demote. To make a standby cluster take writes: pgquorum promote"
	}
	return ""
}

// editDistance is the Levenshtein distance between a and b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		left := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := left
			if a[i] != b[j] {
				change++
			}
			left = row[j+1]
			row[j+1] = min(change, left+1, row[j]+1)
		}
	}
	return row[len(b)]
}
