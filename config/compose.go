// SPDX-License-Identifier: Apache-2.0

package config

import "slices"

// `pgquorum init --from` writes a Compose override file that replaces a project's Postgres service by a cluster. Its
// nodes read their settings from an env_file, but a restore can also be ordered from the user's shell or .env.
//
// The override cannot pass such a variable on under its own name: if the shell does not set it, it would still hide the
// one in the env_file. So it arrives with a prefix, as COMPOSE_PGQUORUM_RESTORE.

// composePrefix marks the variables that come from the user's shell or .env.
const composePrefix = "COMPOSE_"

// readComposeVariables lets the shell's value win, as it does in Compose.
func (p *parser) readComposeVariables(environ []string) {
	for _, v := range p.vars {
		passedOn := slices.Contains([]string{"PGQUORUM_RESTORE", restoreFromVar}, v.name)
		value := v.clean(Lookup(environ, composePrefix+v.name))
		if passedOn && value != "" {
			p.values[v.name] = value
		}
	}
}
