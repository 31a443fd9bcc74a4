// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/crash"
	"github.com/pgquorum/pgquorum/e2e/loop"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/tools/needs"
)

type currentServer struct{ muteServer }

func (*currentServer) Major() int { return 18 }

// The old text would count as the next edit, and reach all nodes (PROTOCOL 21.2).
func TestRecordedEditSurvivesPowerCut(t *testing.T) {
	needs.Declare(t, needs.Native)
	checkDurable(t, []string{"pg_hba.conf", "postgresql.conf"}, func(dir string) error {
		m := New(&currentServer{}, Options{DataDir: dir, Save: durable.WriteFile})
		defer m.Close()
		edited := confsync.Record{Seen: cluster.ConfigValues{"a key": "a new value"}}
		return m.commitConfig(&confsync.Record{}, edited, m.watchConfigFiles(), nil)
	})
}

func TestFilesOfInitScriptsSurvivePowerCut(t *testing.T) {
	needs.Declare(t, needs.Native)
	checkDurable(t, []string{"pg_hba.conf", "conf.d/mine.conf"}, func(dir string) error {
		return datadir.New(datadir.Options{Path: dir, State: dir}).EndInit(1)
	})
}

// checkDurable writes the named files into dir as an editor would, without a sync. It cuts the power after act, which must have made
// them durable.
func checkDurable(t *testing.T, names []string, act func(dir string) error) {
	t.Helper()
	if err := loop.Available(); err != nil {
		needs.Missing(t, "%v", err)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	v, err := crash.Make(t.Context(), filepath.Join(t.TempDir(), "disk"), 64)
	must(err)
	defer func() { must(v.Remove(t.Context())) }()
	text := strings.Repeat("# half of the blocks reach the disk by chance\n", 3000)
	for _, name := range names {
		path := filepath.Join(v.Dir(), name)
		must(os.MkdirAll(filepath.Dir(path), 0o700))
		must(os.WriteFile(path, []byte(text), 0o600))
	}
	must(act(v.Dir()))
	_, err = crash.PowerCut(v)
	must(err)
	must(v.Mount(t.Context()))
	for _, name := range names {
		if got, err := os.ReadFile(filepath.Join(v.Dir(), name)); string(got) != text {
			t.Errorf("%s has not survived the power cut (%v)", name, err)
		}
	}
}
