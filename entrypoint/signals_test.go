// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// TestSignalsFirst: PID 1 catches signals before any library is initialised. Until then, a signal ends it with code 2.
func TestSignalsFirst(t *testing.T) {
	cmd := exec.Command(os.Args[0], "version")
	cmd.Env = append(os.Environ(), asProgram, "GODEBUG=inittrace=1")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	before, after, found := strings.Cut(string(out), "init github.com/pgquorum/pgquorum/entrypoint/signals ")
	if !found || !strings.Contains(after, "init github.com/") {
		t.Fatalf("no trace of the initialisation:\n%s", out)
	}
	for line := range strings.Lines(before) {
		for _, slow := range []string{"github.com/prometheus/", "google.golang.org/protobuf/reflect/", "go.etcd.io/", "github.com/pgquorum/"} {
			if strings.HasPrefix(line, "init "+slow) {
				t.Errorf("before the signals: %s", line)
			}
		}
	}
}
