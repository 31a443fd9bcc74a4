// SPDX-License-Identifier: Apache-2.0

package procfs

import (
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// emulatedArguments stands for an emulator's copy of the postmaster's arguments. As after a fork, it has the same address in a child.
var emulatedArguments [64]byte

// TestHiddenTitle: this process plays an emulated postmaster, whose child has its title only in memory (PROTOCOL 1.10.d).
func TestHiddenTitle(t *testing.T) {
	needs.Declare(t, needs.Native)
	const title, asChild = "postgres: walreceiver", "PGQ_TEST_EMULATED_CHILD"
	if os.Getenv(asChild) != "" {
		copy(emulatedArguments[:], title)
		_ = os.Stdout.Close()
		_, _ = io.Copy(io.Discard, os.Stdin)
		return
	}
	copy(emulatedArguments[:], "postgres\x00-D\x00/emulated\x00")
	defer RegisterPostmaster(os.Getpid(), []string{"-D", "/emulated"})()
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestHiddenTitle$")
	child.Env = append(os.Environ(), asChild+"=yes")
	_, inErr := child.StdinPipe()
	ready, outErr := child.StdoutPipe()
	if err := errors.Join(inErr, outErr, child.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = child.Wait() })
	_, _ = io.Copy(io.Discard, ready)

	r, pid := NewReader(), child.Process.Pid
	if shown := r.commandName(pid); strings.HasPrefix(shown, titlePrefix) {
		t.Fatalf("/proc shows the title %q", shown)
	}
	if got := r.Title(pid); got != title {
		t.Errorf("the title is %q, want %q", got, title)
	}
}

// TestSearchRegion: a copy of the arguments is found once, wherever a step of the search ends.
func TestSearchRegion(t *testing.T) {
	const name, args = "/usr/lib/postgresql/18/bin/postgres", "\x00-D\x00/data\x00"
	starts := []int64{0, 3*searchStep - int64(len(name+args))}
	for shift := range int64(len(name+args) + 2) {
		starts = append(starts, searchStep-shift, 2*searchStep-shift)
	}
	for _, start := range starts {
		memory := make([]byte, 3*searchStep)
		copy(memory[start:], name+args)
		region := io.NewSectionReader(bytes.NewReader(memory), 0, int64(len(memory)))
		if got := searchRegion(region, []byte(args)); !slices.Equal(got, []int64{start}) {
			t.Errorf("a copy at %d is found at %v", start, got)
		}
	}
}
