// SPDX-License-Identifier: Apache-2.0

package conf

import "slices"

// When pgquorum connects to the Unix socket on behalf of a client, peer authentication sees pgquorum's operating system
// user and not the client's. This file finds out beforehand whether a login would be authenticated that way.

// UsesPeerOnSocket reports whether the pg_hba.conf at path authenticates the login by the client's operating system user,
// if it comes through the Unix socket.
func (l GatewayLogin) UsesPeerOnSocket(src Source, path string) bool {
	for _, line := range readLines(&limitedSource{src, maxFiles}, path, 0) {
		rule, isLocal := parseLocalRule(line)
		if isLocal && slices.ContainsFunc(rule.databases, l.isDatabase) && slices.ContainsFunc(rule.users, l.isUser) {
			return rule.method == "peer" || rule.method == "ident" // on a socket, ident means peer
		}
	}
	return false
}

// parseLocalRule parses a record for the Unix socket: local, databases, users, method.
func parseLocalRule(f fields) (r HBARule, ok bool) {
	if len(f) < 4 || f[0][0].text != "local" {
		return r, false
	}
	for _, t := range f[1] {
		r.databases = append(r.databases, parseDatabase(t))
	}
	for _, t := range f[2] {
		r.users = append(r.users, parseUser(t))
	}
	r.method = f[3][0].text
	return r, true
}
