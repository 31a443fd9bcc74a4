// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/proc"
)

// "pgquorum run" replaces the entrypoint of the official image, so it gets whatever command the container was given,
// and has to treat it as that entrypoint would. A command that begins with postgres or with an option starts a server,
// under our supervision. Any other is passed through.
//
// In a member's container, a wrapper script that starts Postgres would run it outside the cluster's control. So scripts
// are searched for such a call, and refused.

// runMode is what the arguments of "pgquorum run" ask for.
type runMode int

const (
	modePassthrough runMode = iota // not a server: the image's entrypoint replaces this process
	modeSingle                     // a standalone server, with us as PID 1
	modeCluster                    // a member of a cluster
	modeInPlace                    // a node in place
)

// helpFlags make the image's entrypoint skip initdb, in any position.
var helpFlags = []string{"-?", "--help", "--describe-config", "-V", "--version"}

func asksForHelp(args []string) bool {
	return slices.ContainsFunc(args, func(a string) bool { return slices.Contains(helpFlags, a) })
}

// dispatch decides what runs. No arguments mean postgres: a Dockerfile that sets ENTRYPOINT silently loses the CMD of
// its base image, and without arguments the image's own entrypoint exits with code 0 and no message.
func dispatch(args, env []string) (runMode, []string) {
	if len(args) == 0 {
		args = []string{"postgres"}
	}
	server := args[0] == "postgres" || strings.HasPrefix(args[0], "-")
	switch {
	case !server || asksForHelp(args):
		return modePassthrough, args
	case config.InPlace(env):
		return modeInPlace, args
	case config.ClusterMode(env):
		return modeCluster, args
	}
	return modeSingle, args
}

// bareCommands work without the word pgquorum, as in docker run IMAGE help. They need no node.
var bareCommands = []string{"init", "help", "version"}

func runCommand(ctx context.Context, in invocation) int {
	if len(in.args) > 0 && slices.Contains(bareCommands, in.args[0]) {
		return run(ctx, in.args, in.env, in.stdin, in.stdout, in.stderr)
	}
	kind, args := dispatch(in.args, in.env)
	switch kind {
	case modePassthrough:
		if sig := pendingStop(); sig != 0 { // the exec would lose it
			return exitSignal + int(sig)
		}
		calls := func(arg string) bool { return strings.Contains(arg+readScript(arg), "docker-entrypoint.sh") }
		if config.ClusterMode(in.env) && !config.InPlace(in.env) && startsServer(args, in.env) {
			fmt.Fprintf(in.stderr, "error: command %q: would start a Postgres outside the cluster, although PGQUORUM_PEERS is set: "+
				"begin the command with the word postgres, and put what has to run before it into PGQUORUM_PRESTART\n", args[0])
			return exitConfig
		}
		if !config.ClusterMode(in.env) && slices.ContainsFunc(args, calls) { // any other command gets PGDATA unchanged
			in.env = withPGDATA(in.env, peekDataDir(in.env))
		}
		return execEntrypoint(args, in.env, in.stderr)
	case modeCluster:
		return runClusterMode(ctx, args, in)
	case modeInPlace:
		return startInPlace(ctx, args, in)
	case modeSingle:
	}
	return runSingle(ctx, args, in)
}

// serverCall matches the usual ways in which a wrapper script starts a server. It is a heuristic.
const serverCall = `(?m)^([^#\n]*[^\w#-])?(docker-entrypoint\.sh|((exec|(gosu|su-exec) +\S+) +(\S*/)?postgres([^\w/.-]|$)))|(^|&&|;) *postgres +-`

// startsServer reports whether a command that does not begin with the word postgres starts a server all the same.
func startsServer(args, env []string) bool {
	if filepath.Base(args[0]) == "postgres" {
		return !asksForHelp(args)
	}
	calls := regexp.MustCompile(serverCall).MatchString // compiled late: most starts never need it
	return calls(strings.Join(args, " ")) || slices.ContainsFunc(args, calls) || slices.ContainsFunc(scriptsOf(args, env), calls)
}

// scriptCall captures a word that may name another script: a path, a name that ends in .sh, or what exec runs.
const scriptCall = `(?m)^[^#\n]*?(?:exec +([\w./-]+)|([\w.-]*/[\w./-]+|[\w.-]+\.sh\b))`

const maxScripts = 32

// scriptsOf returns the text of the files that a command names, and of the scripts that those call.
func scriptsOf(args, env []string) (texts []string) {
	call := regexp.MustCompile(scriptCall)
	names := slices.Clone(args)
	follow := func(text string) {
		for _, found := range call.FindAllStringSubmatch(text, -1) {
			if name := found[1] + found[2]; !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	follow(strings.Join(args, "\n"))
	for i := 0; i < len(names) && len(texts) < maxScripts; i++ {
		text := readScript(names[i])
		// PATH applies to the program and to what scripts call, but not to the program's arguments.
		if path, err := proc.Lookup(names[i], env); err == nil && text == "" && (i == 0 || i >= len(args)) {
			text = readScript(path)
		}
		if i < len(args) || strings.HasPrefix(text, "#!") {
			texts = append(texts, text)
			follow(text)
		}
	}
	return texts
}

// readScript returns the contents of a small regular file, or "". It does not consume a pipe, which is meant for the
// command.
func readScript(path string) string {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || info.Size() > 64<<10 {
		return ""
	}
	text, _ := os.ReadFile(path)
	return string(text)
}

// execEntrypoint execs the image's entrypoint or our substitute. It returns only on failure.
func execEntrypoint(args, env []string, stderr io.Writer) int {
	e, err := findEntrypoint(env)
	if config.InPlace(env) { // a script that starts a server gets to us again
		env = withShimsFirst(env)
	}
	if err == nil {
		err = syscall.Exec(e.path, append([]string{e.name}, append(e.args, args...)...), env)
	}
	return execFailure("the image's entrypoint", err, stderr)
}

// execFailure reports a failed exec and returns the exit code that a shell would use.
func execFailure(what string, err error, stderr io.Writer) int {
	fmt.Fprintf(stderr, "pgquorum: run %s: %v\n", what, err)
	if errors.Is(err, syscall.EACCES) {
		return exitNotFound - 1
	}
	return exitNotFound
}
