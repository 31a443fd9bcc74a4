// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"context"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// muteServer runs until it is stopped, and answers no query.
type muteServer struct {
	Server
	pid     int
	stopped bool
}

func (s *muteServer) State() (_ Postmaster, started, stopping bool) {
	return Postmaster{PID: s.pid}, !s.stopped, false
}

func (*muteServer) Query(context.Context, string) ([][]string, error) {
	return nil, context.DeadlineExceeded
}

func (*muteServer) MissingLibraries(map[string]string) []string {
	return []string{"vectors"}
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

// A rolling restart would take the old server's pending settings for the new one's, and restart the node again.
func TestStatusOfAStoppedServerIsNotNews(t *testing.T) {
	server := &muteServer{}
	m := New(server, Options{})
	defer m.Close()
	m.DataDir, m.config.unread = t.TempDir(), true
	m.config.status = &cluster.ConfigStatus{Version: 3, Pending: []string{"huge_pages"}}
	m.SetCluster(confsync.Cluster{})
	for _, step := range []struct {
		name     string
		server   muteServer
		outdated bool
	}{
		{"a round fails", muteServer{}, false},
		{"the server stops", muteServer{stopped: true}, true},
		{"the next server's first round fails", muteServer{pid: 2}, true},
	} {
		before := m.config.status
		*server = step.server
		if got, _ := m.Sync(t.Context()); got == before || got.Unsent != step.outdated {
			t.Errorf("%s: %+v, and before it %+v", step.name, got, before)
		}
	}
}

func TestRefusedLibraryNeedsNoArgument(t *testing.T) {
	err := (&Manager{server: &muteServer{}}).checkBeyondParsing(nil, []string{"shared_preload_libraries"})
	if err == nil || !strings.Contains(err.Error(), "vectors") || strings.Contains(err.Error(), "-c") {
		t.Error(err)
	}
}
