// SPDX-License-Identifier: Apache-2.0

package cli

import "testing"

// TestWrapKeepsCommands: each command stays on a line of its own, and the text between them keeps its indent.
func TestWrapKeepsCommands(t *testing.T) {
	got := wrap("primary ", "one:\ndocker a\ndocker b\ntwo\nand more:\ndocker c")
	want := "primary one:\n  docker a\n  docker b\n        two and more:\n  docker c\n"
	if got != want {
		t.Fatalf("got:\n%swant:\n%s", got, want)
	}
}
