// SPDX-License-Identifier: Apache-2.0

// Package composetext edits the text of a compose file by the positions of its YAML nodes, so that all other lines stay byte for byte.
// Package composefile says what such a file means.
//
// Start with text.go, which parses a file, and takes an entry over from another copy of it. merge.go writes an overlay into a file,
// with the edits of editor.go. flow.go writes nodes, and finds where they end.
package composetext
