// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"bufio"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/subprocess"
)

// TestChildReadsNothing: a hung child does not block PID 1, and is replaced.
func TestChildReadsNothing(t *testing.T) {
	ours, theirs, err := subprocess.ControlPair(childConfig{})
	if err != nil {
		t.Fatal(err)
	}
	defer theirs.Close()
	killed := make(chan struct{})
	k := &Supervisor{control: ours, kill: func() error { close(killed); return nil }}
	go func() {
		for end := cluster.LSN(0); k.control != nil; end++ {
			k.sendState(backup.ClusterState{End: end})
		}
	}()
	select {
	case <-killed:
	case <-time.After(time.Minute):
		t.Error("it waits for the child")
	}
}

// TestConfigIsSentOnce: the child gets the versions of the configuration only when there is a new one, however large.
func TestConfigIsSentOnce(t *testing.T) {
	ours, theirs, err := subprocess.ControlPair(childConfig{})
	if err != nil {
		t.Fatal(err)
	}
	defer theirs.Close()
	go func() {
		defer ours.Close()
		k := &Supervisor{control: ours, kill: func() error { return nil }}
		large := []cluster.ConfigVersion{{Version: 1, Values: cluster.ConfigValues{"pg_hba.conf": strings.Repeat("<", 4*cluster.ConfigBytesMax)}}}
		next := []cluster.ConfigVersion{{Version: 1}, {Version: 2}}
		for _, s := range []backup.ClusterState{{End: 1, Config: large}, {End: 1, Config: large}, {End: 2, Config: large}, {End: 2}, {End: 2, Config: next}} {
			k.sendState(s)
		}
	}()
	lines, got := bufio.NewScanner(theirs), ""
	lines.Buffer(nil, maxStateBytes)
	for lines.Scan(); lines.Scan(); { // the first is childConfig
		var s backup.ClusterState
		if err := json.Unmarshal(lines.Bytes(), &s); err != nil {
			t.Fatal(err)
		}
		got += fmt.Sprintf("end %d with %d; ", uint64(s.End), len(s.Config))
	}
	if got != "end 1 with 1; end 2 with 0; end 2 with 2; " || lines.Err() != nil {
		t.Errorf("%s%v", got, lines.Err())
	}
}
