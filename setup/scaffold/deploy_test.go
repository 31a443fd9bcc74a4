// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"regexp"
	"strings"
	"testing"
)

// TestDeployFunctions: the shell lets a later function replace an earlier one in silence, and the scripts are joined from parts.
func TestDeployFunctions(t *testing.T) {
	for layout, script := range map[string]string{"directories": deployScript, "project": projectDeployScript} {
		defined := map[string]bool{}
		for _, match := range regexp.MustCompile(`(?m)^(\w+)\(\) `).FindAllStringSubmatch(script, -1) {
			if defined[match[1]] {
				t.Errorf("the script for the %s defines %s twice", layout, match[1])
			}
			defined[match[1]] = true
		}
		// A machine reads the script from a connection that may end at any line, so only the last one may act.
		if !strings.HasPrefix(script, "#!/bin/sh\n") || !strings.HasSuffix(script, "\nmain \"$@\"\n") {
			t.Errorf("the parts of the script for the %s are out of order", layout)
		}
	}
}
