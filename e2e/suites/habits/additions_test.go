// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package habits

import (
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// addition matches the facts in which the twins may differ.
type addition struct {
	fact  string // a pattern for a line that only the plain twin (-) or only the swapped one (+) shows
	stays bool   // also without the override
}

// additions is all that a swap may change. Any other difference is a fault of the product.
var additions = []addition{
	{fact: `\+ file /pgquorum(-cluster|\.config) `, stays: true}, // the node's state
	{fact: `\+ socket /pgquorum[/ ]`, stays: true},               // its private runtime directory, if it starts without root
	{fact: `[-+] setting wal_keep_size `},                        // holds WAL for the backups
	{fact: `[-+] setting config_file `},                          // a generated file, which includes the user's
	{fact: `\+ service db-pgquorum \S+ running`},                 // provides the program of a pasted file

	// If the user's rules keep pgquorum out, a copy of them has a peer rule in front, for root and the owner of the server's files.
	{fact: `[-+] setting (hba|ident)_file `},
	{fact: `\+ rule local \{all,replication} \{\w+} +peer \{map=pgquorum}`},
	{fact: `- (owner|root)'s socket login: .*(no password supplied|Peer authentication failed)`},
	{fact: `\+ (owner|root)'s socket login: \d+`},
	{fact: `- bad setting hba_file `},
}

// faults returns the differences between two lists of facts that are no additions.
func faults(plain, swapped string, hasOverride bool) string {
	var out strings.Builder
	for line := range strings.Lines(harness.DiffLines(plain+"\n", swapped+"\n")) {
		explains := func(a addition) bool {
			return (hasOverride || a.stays) && regexp.MustCompile("^"+a.fact).MatchString(line)
		}
		if !slices.ContainsFunc(additions, explains) {
			out.WriteString(line)
		}
	}
	return out.String()
}
