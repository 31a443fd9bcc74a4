// SPDX-License-Identifier: Apache-2.0

// Package progress describes a long copy as "281 of 321 MB, 45 MB/s, 3 s left". It reads no clock. Start with meter.go;
// steps.go decides when a note is shown and logged.
package progress
