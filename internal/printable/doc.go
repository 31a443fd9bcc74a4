// SPDX-License-Identifier: Apache-2.0

// Package printable keeps text that another process has reported from controlling an operator's terminal. It has only [Text].
package printable
