// SPDX-License-Identifier: Apache-2.0

package config

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// The first release of pgquorum had no number, and is known by its commit, 950565f. Its replicated state has "format
// 1". It accepted shorter secrets, a replication password of the user's choice, and some arguments that later releases
// refuse. A cluster that it formed must still start after an update of the image, so for such a cluster these are only
// warnings.

const (
	replicationPasswordVar = "PGQUORUM_REPLICATION_PASSWORD"
	minSecretFormat1       = 16
)

// newlyManagedSettings were accepted on the command line by release 950565f, and are managed by pgquorum now.
var newlyManagedSettings = []string{"recovery_end_command", "sync_replication_slots", "synchronized_standby_slots"}

// ParseFormat1 is Parse for a member of a cluster that release 950565f formed. What that release accepted, and Parse
// refuses, is a warning.
func ParseFormat1(environ, args []string, hostname string, readFile func(string) ([]byte, error)) (Config, []Warning, error) {
	args, left := withoutManaged(args)
	p := parseCommon(environ, args, hostname, readFile)
	for _, o := range left {
		why, fix := o.Refused()
		p.warn("argument %s is left out: %s (%s)", o.Form, why, fix)
	}
	p.problems = slices.DeleteFunc(p.problems, func(q Problem) bool {
		weak := (q.Variable == secretVar || q.Variable == secretAlsoVar) && q.weak
		// verbatim has a value before it was cleaned of quotes and white space, which is how that release read it.
		if weak = weak && utf8.RuneCountInString(p.verbatim[q.Variable]) >= minSecretFormat1; weak {
			p.warn("%s %s (docs/guides/security.md#rotate-secrets says how to change it)", q.Variable, q.Rule)
		}
		return weak
	})
	if password := p.verbatim[replicationPasswordVar]; password != "" {
		p.cfg.ReplicationPassword = Secret(password)
		p.allowFormat1Replication()
	}
	return p.result()
}

// allowFormat1Replication accepts the replication role from the same addresses as release 950565f, since its password
// may be in use there.
func (p *parser) allowFormat1Replication() {
	if len(p.cfg.HBAReplication) == 0 {
		p.cfg.HBAReplication = List{"samenet"}
		if p.values["PGQUORUM_ADVERTISE"] != "" {
			p.cfg.HBAReplication = List{"all"}
		}
	}
	p.warn("%s is deprecated: anyone who knows it can copy all data, from %s. To do without it, stop all nodes and remove it",
		replicationPasswordVar, strings.Join(p.cfg.HBAReplication, ", "))
}

// rejectReplicationPassword refuses the variable in any other cluster.
func (p *parser) rejectReplicationPassword() {
	if !p.cfg.ReplicationPassword.Empty() {
		p.fail(replicationPasswordVar, "remove it: the cluster makes its own password",
			"is only for clusters that release 950565f formed, and neither this volume nor a running peer belongs to one")
	}
}

// withoutManaged takes the settings of newlyManagedSettings out of the arguments for the server.
func withoutManaged(args []string) (rest []string, left []guc.Option) {
	options := args
	if len(args) > 0 && args[0] == "postgres" {
		options = args[1:]
	}
	for _, o := range guc.Options(options) {
		switch why, _ := o.Refused(); {
		case why == "":
			rest = append(rest, o.Args()...)
		case slices.Contains(newlyManagedSettings, o.Name):
			left = append(left, o)
		default:
			return args, nil // the error quotes it as it was written
		}
	}
	if len(left) == 0 {
		return args, nil
	}
	return rest, left
}
