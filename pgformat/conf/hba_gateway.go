// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// A gateway is pgquorum's proxy in front of Postgres. Postgres sees its clients at the gateway's address, so a rule of
// pg_hba.conf that restricts addresses would not hold for them. Before a login, the gateway therefore asks the node,
// which evaluates the file twice: for the client's address (the client's own rule) and for the gateway's (the rule
// that Postgres will apply). The client must get no further than it would by a direct connection.
//
// If TLS or GSSAPI passes through the gateway, the login is hidden: its user and database are unknown. The comparison
// must then hold for every pair of them, and these are reasoned about by how the rules spell them.

// GatewayLogin is a login through a gateway, with the facts that pg_hba.conf may ask for.
type GatewayLogin struct {
	Client, Gateway RemoteClient
	Encryption      clientauth.Encryption
	Login           *clientauth.Login // nil: it may be any

	BackendRules []HBARule // by which Postgres will authenticate the gateway; nil: those that are judged

	ReplUser string
	MemberOf func(role string) bool          // whether the login's user is that role, or a member of it
	Matches  func(name, pattern string) bool // nil: this Postgres takes a regular expression for a name
}

var encryptions = map[clientauth.Encryption]encryption{clientauth.Plain: plain, clientauth.TLS: tls, clientauth.GSS: gss}

// Judge decides whether the login may go on. Postgres authenticates it by the rule for the gateway's address, so that
// rule has to demand what the one for the client's address does, or leave a password to the gateway (PROTOCOL 16.23).
func (l GatewayLogin) Judge(rules []HBARule) clientauth.Verdict {
	kind := encryptions[l.Encryption]
	if kind == 0 {
		return clientauth.NoEntry
	}
	if l.BackendRules == nil {
		l.BackendRules = rules
	}
	if l.Login == nil {
		return l.judgeHidden(rules, kind)
	}
	own, listed := l.firstRule(rules, l.Client, kind)
	applied, _ := l.firstRule(l.BackendRules, l.Gateway, kind)
	switch {
	case !listed:
		return clientauth.NoEntry
	case own.rejects():
		return clientauth.Rejected
	case applied.rejects():
		return clientauth.GatewayRejected
	case applied.trusts() && own.demandsOnlyPassword():
		return clientauth.NeedsPassword
	case !applied.enforces(own):
		return clientauth.OtherMethod
	case own.trusts() && !applied.trusts():
		return clientauth.TrustLost
	}
	return clientauth.Admitted
}

// firstRule returns the rule that decides the login if it comes from there.
func (l GatewayLogin) firstRule(rules []HBARule, from RemoteClient, kind encryption) (rule HBARule, listed bool) {
	for _, r := range rules {
		if r.kinds&kind != 0 && r.matchesAddress(from) && slices.ContainsFunc(r.databases, l.isDatabase) && slices.ContainsFunc(r.users, l.isUser) {
			return r, true
		}
	}
	return implicitReject, false
}

// isDatabase reports whether an entry of the database column matches the login. Physical replication matches only the
// keyword replication. The last case is samerole or samegroup.
func (l GatewayLogin) isDatabase(e hbaEntry) bool {
	name := string(l.Login.Database)
	switch {
	// A dynamic entry is one that is not compared literally: sameuser, samerole, samegroup, +role or a /pattern.
	case l.Login.Physical || e.kind == entryReplication:
		return l.Login.Physical && e.kind == entryReplication
	case e.kind != entryDynamic || e.text[0] == '/':
		return l.isName(e, name)
	case e.text == "sameuser":
		return name == string(l.Login.User)
	}
	return l.MemberOf(name)
}

func (l GatewayLogin) isUser(e hbaEntry) bool {
	if e.kind == entryDynamic && e.text[0] == '+' {
		return l.MemberOf(e.text[1:])
	}
	return l.isName(e, string(l.Login.User))
}

func (l GatewayLogin) isName(e hbaEntry, name string) bool {
	if e.kind == entryDynamic && l.Matches != nil {
		return l.Matches(name, e.text[1:])
	}
	return e.kind == entryAll || e.text == name
}

func (r HBARule) rejects() bool { return r.method == "reject" }
func (r HBARule) trusts() bool  { return r.method == "trust" }

func (r HBARule) demandsOnlyPassword() bool {
	return slices.Contains(passwordMethods, r.method) && r.options == ""
}

// passwordMethods check the same password. Each may stand in for those before it.
var passwordMethods = []string{"password", "md5", "scram-sha-256"}

// enforces reports whether everybody who passes r would pass other.
func (r HBARule) enforces(other HBARule) bool {
	switch rank := slices.Index(passwordMethods, other.method); {
	case r.rejects():
		return true
	case other.method == "trust", rank >= 0 && slices.Index(passwordMethods, r.method) >= rank:
		return other.options == "" || other.options == r.options // their only options demand a certificate
	}
	return r.method == other.method && r.options == other.options
}

// implicitReject is how every pg_hba.conf ends.
var implicitReject = HBARule{
	databases: []hbaEntry{{"all", entryAll}, {"replication", entryReplication}}, users: []hbaEntry{{"all", entryAll}}, method: "reject",
}

// judgeHidden admits a client if no user and database would get it further than a direct connection does. The
// replication role does not count: a separate check keeps it from logging in through any gateway (PROTOCOL 12.1.d).
func (l GatewayLogin) judgeHidden(rules []HBARule, kind encryption) clientauth.Verdict {
	rulesFor := func(rules []HBARule, from RemoteClient) (found []HBARule) {
		for _, r := range rules {
			if r.kinds&kind != 0 && !r.isOnlyFor(l.ReplUser) && r.matchesAddress(from) {
				found = append(found, r)
			}
		}
		return found
	}
	own, applied := rulesFor(rules, l.Client), rulesFor(l.BackendRules, l.Gateway)
	if slices.EqualFunc(own, applied, func(a, b HBARule) bool { return a.text == b.text }) {
		return clientauth.Admitted
	}
	// Look for a pair of rules that could decide the same login, where the gateway's demands less than the client's.
	own = append(own, implicitReject)
	for j, a := range applied {
		for i, o := range own {
			if !a.enforces(o) && mayBothDecide(own[:i+1], applied[:j+1], kind) {
				return clientauth.NeedsLogin
			}
			if o.text == a.text { // no login that matches a gets further
				break
			}
		}
	}
	return clientauth.Admitted
}

// mayBothDecide reports whether some login may match the last rule of both lists, and no earlier one.
func mayBothDecide(a, b []HBARule, kind encryption) bool {
	i, j := len(a)-1, len(b)-1
	for _, db := range intersect(a[i].databases, b[j].databases) {
		for _, user := range intersect(a[i].users, b[j].users) {
			shadows := func(r HBARule) bool { return r.matchesAccess(access{db, user, kind}) == yes }
			if !slices.ContainsFunc(a[:i], shadows) && !slices.ContainsFunc(b[:j], shadows) {
				return true
			}
		}
	}
	return false
}

// intersect returns entries that match at least what both lists do.
func intersect(a, b []hbaEntry) (both []hbaEntry) {
	for _, x := range a {
		for _, y := range b {
			if covers([]hbaEntry{x}, y) != no {
				both = append(both, y)
			} else if covers([]hbaEntry{y}, x) != no {
				both = append(both, x)
			}
		}
	}
	return both
}

func (r HBARule) isOnlyFor(user string) bool { return slices.Equal(r.users, []hbaEntry{{text: user}}) }

// AddressRules returns the user's rules that tell remote clients apart by address. It leaves out their options, which may
// be secret.
func AddressRules(rules []HBARule, replUser string) (found []string) {
	for _, r := range rules {
		local := r.net.Addr().IsLoopback() || strings.EqualFold(r.host, "localhost")
		if !r.matchesAllAddresses(r.net.Addr()) && !r.isOnlyFor(replUser) && (!local || r.rejects()) {
			public, _, _ := strings.Cut(strings.TrimSuffix(r.text, " "+r.options), "=") // an invalid line may have one anywhere
			found = append(found, public)
		}
	}
	return found
}

// ClientRules returns the rules as text, without those of the replication role, which follow the members' addresses.
func ClientRules(rules []HBARule, replUser string) (found []string) {
	for _, r := range rules {
		if !r.isOnlyFor(replUser) {
			found = append(found, fmt.Sprint(r.text, r.databases, r.users)) // the names may come from other files
		}
	}
	return found
}

// NeedsPassthrough reports whether the rule's method fails if a gateway takes part in the login.
func (r HBARule) NeedsPassthrough() bool {
	return slices.Contains([]string{"cert", "gss", "oauth"}, r.method)
}
