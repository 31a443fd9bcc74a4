// SPDX-License-Identifier: Apache-2.0

//go:build contract

package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/s3"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// TestContractIdleDay counts the HTTP requests of three idle nodes on a simulated clock, for a day with a real base
// backup and a restore test in it.
func TestContractIdleDay(t *testing.T) {
	defer func(partial, probe time.Duration) { partialInterval, probeWait = partial, probe }(partialInterval, probeWait)
	partialInterval, probeWait = shippedPartialInterval, shippedProbeWait
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		p := l.Init("p", "full_page_writes=on\n", "--data-checksums")
		p.Start()
		p.One("create role " + conf.LocalRole + " superuser login replication; " + createArchiveSlot)
		server, address := startRewriteWatch(t)
		synctest.Test(t, func(t *testing.T) {
			c := startIdleCluster(t, p, address)
			c.run(time.Hour)
			first := c.nodes[0].report()
			if first.Last == nil || first.Tried == 0 {
				t.Fatalf("no tested base backup after an hour: %+v", first)
			}
			repo := c.nodes[0].writerFor(c.state(0)).repo
			if err := repo.writeJSON(t.Context(), repo.restoreTestKey(), restoreTest{At: time.Now().Add(-restoreTestInterval)}, false); err != nil { // so the weekly test is due
				t.Fatal(err)
			}
			server.Requests()
			c.run(24 * time.Hour)
			requests, counts := server.Requests(), map[string]int{}
			for _, r := range requests {
				counts[r]++
			}
			if last := c.nodes[0].report(); last.AllProblems().Trouble().String() != "" || last.Last.At == first.Last.At || last.Tried <= first.Tried || last.Sent < c.end {
				t.Errorf("the day's work is not done: %+v", last)
			}
			if t.Logf("%d requests", len(requests)); len(requests) > 2000 {
				t.Errorf("more than 2000 requests: %v", counts)
			}
		})
	})
}

// startRewriteWatch starts an S3 server that fails the test if an object is written with the content that it has.
func startRewriteWatch(t *testing.T) (*s3.Server, string) {
	server, err := s3.New(s3.Options{Bucket: "backups", AnyClock: true})
	if err != nil {
		t.Fatal(err)
	}
	var sums sync.Map
	listener := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		if sum := sha256.Sum256(body); r.Method == http.MethodPut {
			if old, _ := sums.Swap(r.URL.String(), sum); old == sum {
				t.Errorf("%s is rewritten unchanged", r.URL)
			}
		}
		server.ServeHTTP(w, r)
	}))
	listener.Config.SetKeepAlivesEnabled(false) // an open connection would stop the simulated clock
	listener.Start()
	t.Cleanup(listener.Close)
	return server, "s3://backups?tls=off&endpoint=" + listener.Listener.Addr().String()
}

// idleCluster is the Archivers of a primary and two standbys, which share one server.
type idleCluster struct {
	t      *testing.T
	server *pgtest.Server
	nodes  []servedNode
	end    cluster.LSN
	claims []string
}

func startIdleCluster(t *testing.T, s *pgtest.Server, address string) *idleCluster {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	c := &idleCluster{t: t, server: s}
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	t.Cleanup(func() { cancel(); all.Wait() })
	for _, name := range []string{"pg1", "pg2", "pg3"} {
		b, err := bucket.Open(address, bucket.Credentials{KeyID: "key", Secret: "secret"})
		if err != nil {
			t.Fatal(err)
		}
		a := &Archiver{
			Keep: time.Hour, Cluster: "lab", Node: name, DataDir: s.Data, TrialDir: s.Data + "." + name, Program: self,
			Bucket: b, Log: slog.New(slog.NewTextHandler(t.Output(), nil)), Run: postgresRunner(s.Lab), Tell: func(cluster.Archive) {},
		}
		all.Go(func() { a.Serve(ctx)() })
		c.nodes = append(c.nodes, servedNode{Archiver: a})
	}
	return c
}

// run does the agents' work. The server's own clock is real, so it gets its checkpoints from here.
func (c *idleCluster) run(d time.Duration) {
	for second := range int(d.Seconds()) {
		primary := c.nodes[0].report()
		if second%300 == 0 && primary.Last != nil && time.Since(time.Unix(primary.Last.At, 0)) < 10*time.Minute {
			c.server.One("checkpoint; select 1")
		}
		if second%300 == 0 || primary.Order != 0 {
			end, err := cluster.ParseLSN(c.server.One("select pg_current_wal_flush_lsn()"))
			if c.end = end; err != nil {
				c.t.Fatal(err)
			}
		}
		if token := primary.Claim.Token; token != "" && !slices.Contains(c.claims, token) {
			c.claims = append(slices.Clone(c.claims), token)
		}
		for i, n := range c.nodes {
			if state := c.state(i); !n.hasState(state) {
				n.SetState(state)
			}
		}
		time.Sleep(time.Second)
	}
}

func (n servedNode) hasState(s ClusterState) bool {
	have, _ := n.currentState()
	return have.Told == s.Told && have.End == s.End && len(have.Claims) == len(s.Claims) && slices.Equal(have.Standbys, s.Standbys)
}

func (c *idleCluster) state(node int) ClusterState {
	s := ClusterState{
		Cluster: "0123456789abcdef", Self: cluster.Incarnation(node + 1), Primary: node == 0, Follows: node != 0, Timeline: 1, End: c.end,
		Told: c.nodes[0].report(), Claiming: true, Claims: c.claims, Server: basebackup.Server{Dir: c.server.Lab.Dir, Port: c.server.Port},
	}
	for i, n := range c.nodes {
		if r := n.report(); i != node {
			s.Standbys = append(s.Standbys, StandbyInfo{ID: cluster.Incarnation(i + 1), Streams: i != 0, Archives: true, Made: r.Made, Doing: r.Doing})
		}
	}
	return s
}
