// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"os"
	"regexp"
	"testing"
)

// TestCommandsAreInDoubt takes the commands from the extension's script, so that it knows new ones (PROTOCOL 16.27).
func TestCommandsAreInDoubt(t *testing.T) {
	script, err := os.ReadFile("../../api/sql/extension/pgquorum.sql")
	if err != nil {
		t.Fatal(err)
	}
	names := []string{"store_put", "store_delete"}
	for _, m := range regexp.MustCompile(`\('(\w+)', '\{[\w,]*operation,what,`).FindAllSubmatch(script, -1) {
		if name := string(m[1]); name != "operation" && name != "transaction" { // these only ask
			names = append(names, name)
		}
	}
	if len(names) < 21 {
		t.Fatalf("the script has only the commands %q", names)
	}
	const begin, answer = "Q begin | > C | > Z T | ", " | > C | > Z T | "
	for _, name := range names {
		call := "Q select pgquorum." + name + "()"
		for _, dialogue := range []string{
			call, begin + call, begin + "Q select 1" + answer + call, begin + call + answer, begin + call + answer + "Q select 1",
			"Q prepare p as select pgquorum." + name + "() | > C | > Z I | " + begin + "Q execute p",
			begin + `Q do 'begin perform "pgquorum".` + name + "(); end'",
		} {
			s := NewSession()
			play(s, dialogue+thenShutdown)
			if v := s.ServerLost(); !v.InDoubt() || v.Again != nil {
				t.Errorf("%s: %q is resent, and the client gets %q", dialogue, summarize(v.Again), summarize(v.Tell))
			}
		}
		s := NewSession()
		play(s, begin+call+answer+"Q commit | > C | > Z I | "+begin+"Q select pgquorum.status()"+thenShutdown)
		if v := s.ServerLost(); v.Again == nil {
			t.Errorf("the transaction after %s gets %q", name, summarize(v.Tell))
		}
	}
}
