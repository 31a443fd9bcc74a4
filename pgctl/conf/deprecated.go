// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package conf

import (
	"net/netip"

	"github.com/pgquorum/pgquorum/guc"
)

// Deprecated: Use [BlockingSetting].
func Barred(user map[string]string, started map[string]string, replTLS bool, peers []netip.Addr) string {
	return BlockingSetting(user, started, replTLS, peers)
}

// Deprecated: Use [PlaceholderStandby].
const NobodyName = PlaceholderStandby

// Deprecated: Use [RaisedLimits].
func Raised(user map[string]string, need map[string]int) []guc.Setting {
	return RaisedLimits(user, need)
}

// Deprecated: Use [QuoteIdent].
func SQLName(s string) string { return QuoteIdent(s) }

// Deprecated: Use [QuoteLiteral].
func SQLText(s string) string { return QuoteLiteral(s) }

// Deprecated: Use [SyncCommitMirror].
const SyncCommitSaid = SyncCommitMirror

// Deprecated: Use [FindTrustRule].
func Trusted(rules []HBARule, v RemoteClient) string { return FindTrustRule(rules, v) }

// Deprecated: Use [RemoteClient].
type Visitor = RemoteClient

// Deprecated: Use [LimitOn]. This has the defaults of Postgres 18.
func Limit(name, value string) int { return LimitOn(18, name, value) }
