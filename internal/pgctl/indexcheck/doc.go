// SPDX-License-Identifier: Apache-2.0

// Package indexcheck finds out whether the indexes on texts are in order by the collations of this image, when these have another
// version than the data record (PROTOCOL 5.4.g to 5.4.j). Start with Check. Verdict.counts says how long an answer holds.
package indexcheck
