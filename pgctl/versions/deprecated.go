// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package versions

// Deprecated: Use [QueryFunc].
type Ask = QueryFunc

// Deprecated: Use [AmcheckExtension].
const Checker = AmcheckExtension

// Deprecated: Use [Collation.RefreshSQL].
func (c Collation) Record() string { return c.RefreshSQL() }

// Deprecated: Use [SyncCommitOverride].
type Lower = SyncCommitOverride

// Deprecated: Use [SyncCommitOverrides].
type Lowered = SyncCommitOverrides

// Deprecated: Use [PreloadsPgSearch].
func MayRefuse(preload string) bool { return PreloadsPgSearch(preload) }

// Deprecated: Use [ParadeDBRefusal].
const Refusal = ParadeDBRefusal
