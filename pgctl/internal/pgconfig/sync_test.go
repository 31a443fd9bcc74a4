// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"context"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/confsync"
)

// muteServer runs until it is stopped, and answers no query.
type muteServer struct {
	Server
	stopped bool
}

func (s *muteServer) State() (_ Postmaster, started, stopping bool) {
	return Postmaster{}, !s.stopped, false
}

func (*muteServer) Query(context.Context, string) ([][]string, error) {
	return nil, context.DeadlineExceeded
}

func (*muteServer) MissingLibraries(map[string]string) string {
	return "vectors: start every node with -c"
}

func TestFailedRoundMarksTheStatus(t *testing.T) {
	server, old := &muteServer{}, &cluster.ConfigStatus{Version: 3}
	m := New(server, Options{})
	defer m.Close()
	m.DataDir, m.config.status, m.config.unread = t.TempDir(), old, true
	m.SetCluster(confsync.Cluster{})
	if got, _ := m.Sync(t.Context()); !got.Failing || got.Version != 3 || old.Failing {
		t.Errorf("%+v, and before it %+v", got, old)
	}
	server.stopped = true
	if got, _ := m.Sync(t.Context()); got.Failing {
		t.Error("the failure outlives its server")
	}
}

func TestRefusedLibraryNeedsNoArgument(t *testing.T) {
	err := (&Manager{server: &muteServer{}}).checkBeyondParsing(nil, []string{"shared_preload_libraries"})
	if err == nil || !strings.Contains(err.Error(), "vectors") || strings.Contains(err.Error(), "-c") {
		t.Error(err)
	}
}
