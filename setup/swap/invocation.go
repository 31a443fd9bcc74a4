// SPDX-License-Identifier: Apache-2.0

package swap

// What a project is also depends on how the user calls docker compose, and init sees that only as far as it is told.

import (
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/internal/shellword"
	"github.com/pgquorum/pgquorum/setup/composefile"
)

// imageVariables describe init's own container, although compose files use such names too.
var imageVariables = []string{"HOME", "HOSTNAME", "LANG", "PATH", "PGDATA", "PG_MAJOR", "PG_VERSION", "PWD"}

// Shell returns the variables of the user's shell, from the environment of init's container.
func Shell(environ []string) composefile.Variables {
	shell := composefile.Variables{}
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		if !slices.Contains(imageVariables, name) {
			shell[name] = value
		}
	}
	return shell
}

// optionsNote comes before the first command. Without the user's -p, that would start a second project, with an empty database.
const optionsNote = "If you start this project with -p or --profile, add that to each command below.\n" +
	"If you start it with --env-file, repeat init with that option."

// withOptions completes the commands in a text, and names the file from which Compose takes its variables.
func (t Target) withOptions(text string) string {
	compose, envFile := "docker compose ", ".env"
	if t.pasted { // Compose finds the containers by the project's name alone
		compose += "-p PROJECT "
		text = strings.Replace(text, "docker compose up -d "+t.Service+" && ", "Deploy it, and run: ", 1)
	}
	for _, envFile = range t.envFiles {
		compose += "--env-file " + shellword.Quote(envFile) + " "
	}
	if !t.project.Starts(t.server.Service) {
		compose += "--profile " + shellword.Quote(t.server.Profiles[0]) + " "
	}
	return strings.NewReplacer("docker compose ", compose, " .env", " "+envFile).Replace(text)
}

// refusal is an error whose commands are complete.
type refusal struct {
	cause error
	text  string
}

func (r refusal) Error() string { return r.text }
func (r refusal) Unwrap() error { return r.cause }
