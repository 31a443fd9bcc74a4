// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/cluster"
)

// kill leaves a node's socket behind, as the end of its container does.
func (l *lab) kill(node cluster.NodeName) {
	os.Remove(l.path(node, CommandSocket))
	ln := l.listen("unix", l.path(node, CommandSocket)).(*net.UnixListener)
	ln.SetUnlinkOnClose(false)
	ln.Close()
}

// TestOnlyTheGatewayRuns: a client's error and the status name the command that starts the rest.
func TestOnlyTheGatewayRuns(t *testing.T) {
	l := newLab(t, time.Millisecond)
	connect := func() string {
		_, err := pgconn.Connect(t.Context(), "user=shop port=5432 host="+l.SocketDir)
		return fmt.Sprint(err)
	}
	l.kill("b")
	if got := connect(); !strings.Contains(got, "`docker compose up -d b`") {
		t.Errorf("without b: %s", got)
	}
	os.Remove(l.path("a", CommandSocket)) // it has never run
	w := httptest.NewRecorder()
	l.Commands(echo("own")).ServeHTTP(w, httptest.NewRequest(http.MethodGet, status.PathStatus, nil))
	for _, got := range []string{connect(), w.Body.String()} {
		if !strings.Contains(got, "`docker compose up -d a b`") {
			t.Errorf("without any node: %s", got)
		}
	}
}

// TestLogGuide: the gateway's log names that of Postgres, and says once why there is no primary.
func TestLogGuide(t *testing.T) {
	l := newLab(t, time.Minute)
	var log strings.Builder
	guide, now := LogGuide{Nodes: l.Nodes, Log: slog.New(slog.NewTextHandler(&log, nil))}, time.Now()
	pass := func(d time.Duration, want ...string) {
		t.Helper()
		log.Reset()
		for end := now.Add(d); now.Before(end); now = now.Add(guideInterval) {
			guide.step(t.Context(), now)
		}
		if lines := strings.Count(log.String(), "\n"); lines != min(1, len(want)) {
			t.Errorf("%d lines: %s", lines, &log)
		}
		for _, part := range want {
			if !strings.Contains(log.String(), part) {
				t.Errorf("no %q in %s", part, &log)
			}
		}
	}
	reports := func(doc status.Doc) {
		l.serveCommands("a", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(doc) }))
	}
	const mistake = `unrecognized configuration parameter 'work_men'`
	reports(status.Doc{Node: "a", Problems: cluster.Problems{{Node: "a", Code: "start_failing", Severity: cluster.SeverityError, Summary: mistake}}})

	l.elect("b")
	pass(time.Hour, `"docker compose logs b"`)
	l.elect("")
	pass(firstOutageDelay) // a failover
	pass(time.Hour, "there is no primary", mistake, `"docker compose logs a b"`)
	l.kill("b")
	pass(time.Hour, mistake, "docker compose up -d b")
	reports(status.Doc{Phase: status.PhaseFollowing})
	pass(time.Hour)
	l.kill("a")
	pass(time.Hour, "docker compose up -d a b")
	l.elect("b")
	pass(time.Hour, `"docker compose logs b"`)
}

// TestStoppedNodeComesFirst: whoever reads only the beginning of the line starts the node, and recovers no cluster.
func TestStoppedNodeComesFirst(t *testing.T) {
	v := verdict.Verdict{Primary: "none: 2 of 3 nodes are needed", Findings: []verdict.Finding{
		{Level: verdict.Critical, Text: "there is no primary: 2 of 3 nodes are needed.", Remedy: "Otherwise: pgquorum recover"},
	}}
	if got := describeOutage(v, "start b"); got != "start b; 2 of 3 nodes are needed." {
		t.Errorf("the reason is %q", got)
	}
}
