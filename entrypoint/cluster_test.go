// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
)

func TestConfigurationErrorsExit78(t *testing.T) {
	var out, stderr bytes.Buffer
	code := run(context.Background(), []string{"run", "-c", "synchronous_standby_names=x"},
		[]string{"PGQUORUM_PEERS=a,b", "PGDATA=/nowhere/pg"}, strings.NewReader(""), &out, &stderr)
	for _, want := range []string{"PGQUORUM_SECRET: is missing", "openssl rand -hex 32", "is not in PGQUORUM_PEERS", "synchronous_standby_names is managed"} {
		if !strings.Contains(stderr.String(), want) {
			t.Errorf("no %q in\n%s", want, stderr.String())
		}
	}
	if code != exitConfig || out.Len() > 0 {
		t.Errorf("code %d, output %q", code, out.String())
	}
}

// TestTunedSettings: only a node with PGQUORUM_TUNE and a Postgres is tuned, and it logs the values.
func TestTunedSettings(t *testing.T) {
	var out strings.Builder
	log := slog.New(slog.NewTextHandler(&out, nil))
	if tunedSettings(config.Config{}, log) != nil || tunedSettings(config.Config{Tune: true, Role: config.RoleWitness}, log) != nil || out.Len() > 0 {
		t.Errorf("tuned without need: %s", &out)
	}
	if got := tunedSettings(config.Config{Tune: true}, log)(nil); len(got) == 0 || !strings.Contains(out.String(), "shared_buffers="+got[0].Value) {
		t.Errorf("got %v, and logged %s", got, &out)
	}
}

// TestIgnoredRestoreWarning: a node on an old volume warns that it restores nothing. One whose restore was interrupted does not,
// because it restores again.
func TestIgnoredRestoreWarning(t *testing.T) {
	state, data := t.TempDir(), t.TempDir()
	warns := func(moment string) bool { return ignoredRestoreWarning(moment, state, data) != "" }
	d := datadir.New(datadir.Options{Path: data, State: state})
	if warns("latest") {
		t.Error("on an empty volume")
	}
	if err := errors.Join(d.BeginRestore(), os.WriteFile(filepath.Join(data, "PG_VERSION"), nil, 0o600)); err != nil || warns("latest") {
		t.Errorf("after half a restore (%v)", err)
	}
	if err := d.EndInit(1); err != nil || !warns("latest") || warns("") {
		t.Errorf("with data, it warns with the setting: %t, and without: %t (%v)", warns("latest"), warns(""), err)
	}
}
