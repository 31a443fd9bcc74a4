// SPDX-License-Identifier: Apache-2.0

// Package logrepeat counts repeated log lines instead of writing each. It is all in logrepeat.go.
package logrepeat
