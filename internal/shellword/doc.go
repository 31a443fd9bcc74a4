// SPDX-License-Identifier: Apache-2.0

// Package shellword quotes text for a POSIX shell. It has only [Quote].
package shellword
