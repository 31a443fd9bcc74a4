// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package node

// Deprecated: Use [ExistingData].
type Old = ExistingData
