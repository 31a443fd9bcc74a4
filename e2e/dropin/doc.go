// SPDX-License-Identifier: Apache-2.0

// Package dropin compares our image with its base image. Each statement about the official postgres image is tested on
// both. The results must match, or be listed in the table of differences, which also appears in docs/reference/single-server.md.
//
// Start with Scenes in scenes.go: a scene is a sequence of steps on a container, one for each statement. steps.go has
// the steps, compare.go the comparison, and differences.go the table. e2e.TestOfficial runs the scenes.
package dropin
