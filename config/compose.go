// SPDX-License-Identifier: Apache-2.0

package config

import "slices"

// composePrefix marks what the override of a swapped project passes on from the user's shell or .env. Under its own name, a
// variable that is not set there would hide the one in the nodes' env_file.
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
