// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// TestVersionFollowsChangelog: no build with unreleased changes calls itself a release.
func TestVersionFollowsChangelog(t *testing.T) {
	text, err := os.ReadFile("../CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	m := regexp.MustCompile(`(?s)## Unreleased\n(.*?)\n## (\S+) - `).FindStringSubmatch(string(text))
	if m == nil {
		t.Fatal("the changelog has no release")
	}
	next, dev := strings.CutSuffix(version, "-dev")
	if changed := strings.Contains(m[1], "\n- "); dev != changed || dev == (next == m[2]) {
		t.Errorf("the version is %s; the last release is %s, and there are changes since: %t", version, m[2], changed)
	}
	out, err := exec.Command("../images/version").Output()
	if got, hash, _ := strings.Cut(strings.TrimSpace(string(out)), "+"); err != nil || got != version || dev != (len(hash) == 7) {
		t.Errorf("an image gets the version %q (%v)", out, err)
	}
}

func TestGatewayImage(t *testing.T) {
	for prefix, want := range map[string]string{"pgquorum:": "pgquorum-gateway", "localhost:5000/a/pgquorum:1.2.3-pg": "localhost:5000/a/pgquorum-gateway:1.2.3"} {
		if got := gatewayImage(prefix); got != want {
			t.Errorf("%s gives %s", prefix, got)
		}
	}
}
