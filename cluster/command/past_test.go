// SPDX-License-Identifier: Apache-2.0

package command

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestCutTarget(t *testing.T) {
	for line, want := range map[string]string{
		"-t a --at latest -Fc": "latest [-t a -Fc] true", "--at=point:a=b db": "point:a=b [db] true", "--attribute-inserts": " [--attribute-inserts] true",
		"-- --at": " [-- --at] true", "--at": " [] false", "--at= db": " [] false",
	} {
		if target, rest, err := CutTarget(strings.Fields(line)); fmt.Sprintf("%s %v %t", target, rest, err == nil) != want {
			t.Errorf("%s: %q, %q, %v", line, target, rest, err)
		}
	}
}

func TestRestoreTakesOneAction(t *testing.T) {
	s := Named(cluster.OpRestore)
	for line, valid := range map[string]bool{
		"--at latest": true, "--undo": true, "--cancel": true, "": false, "--may-lose-commits": false, "--at=": false, "--at latest --undo": false, "--undo --finish": false,
	} {
		a, err := s.Parse(strings.Fields(line), time.Now())
		if _, bad := s.Request(a); err != nil || (bad == nil) != valid {
			t.Errorf("%q: %v, %v", line, err, bad)
		}
	}
}
