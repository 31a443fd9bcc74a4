// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"os"
	"testing"
)

// TestContractInterruptedSettingsChange: a change of the settings that times out midway has no lasting effect.
func TestContractInterruptedSettingsChange(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("n", 0xd)
	w.must(n.Apply(w.ctx, Settings{SyncNames: []string{"x"}, SyncK: 1}))
	alter := func(what string) {
		_, err := n.execFresh(w.ctx, "test", "ALTER SYSTEM "+what)
		w.must(err)
	}
	late, cancel := context.WithCancel(w.ctx)
	cancel()

	alter("SET synchronous_standby_names = ''")
	w.sql(n, "SELECT pg_reload_conf()")
	w.waitFor("the override shows", func() bool { return w.sql(n, "SHOW synchronous_standby_names")[0][0] == "" })
	if _, err := n.UndoOverrides(late); err == nil {
		t.Fatal("the override was undone with a cancelled context")
	}
	alter("RESET synchronous_standby_names") // Postgres has done it, and only the answer was late
	_, err := n.UndoOverrides(w.ctx)
	w.must(err)
	w.waitFor("the override is no longer in effect", func() bool { return w.sql(n, "SHOW synchronous_standby_names")[0][0] != "" })

	alter("SET default_transaction_read_only = off")
	managed := func() string {
		text, err := os.ReadFile(n.confFile("managed.conf"))
		w.must(err)
		return string(text)
	}
	before := managed()
	if err := n.RefuseWrites(late, true); err == nil {
		t.Fatal("read-only mode was set with a cancelled context")
	}
	if w.must(n.RefuseWrites(w.ctx, false)); managed() != before {
		t.Errorf("the next reload reads:\n%s", managed())
	}
}
