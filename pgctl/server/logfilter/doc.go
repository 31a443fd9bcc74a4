// SPDX-License-Identifier: Apache-2.0

// Package logfilter lowers the errors that pgquorum itself causes in the server log to its own debug level. It passes
// every other line on unchanged. Start with messages.go.
package logfilter
