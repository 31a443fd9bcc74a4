// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package outage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/api/status"
)

const (
	attemptPause   = time.Second
	attemptTimeout = 10 * time.Second
	answerTimeout  = 2 * time.Second
)

// client is the application. It has no pool: each attempt logs in and commits a row.
type client struct {
	dsn string

	mu     sync.Mutex
	streak streak
}

func (c *client) run(ctx context.Context) {
	for ctx.Err() == nil {
		began := time.Now()
		c.record(began, c.attempt(ctx))
		time.Sleep(attemptPause)
	}
}

func (c *client) attempt(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	conn, err := pgx.Connect(ctx, c.dsn)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	_, err = conn.Exec(ctx, "insert into orders default values")
	return err
}

func (c *client) record(began time.Time, failure error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	hasTurned := (failure == nil) != (c.streak.failure == nil)
	if hasTurned || c.streak.since.IsZero() {
		c.streak.since = began
	}
	c.streak.last, c.streak.failure = began, failure
}

func (c *client) latest() streak {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.streak
}

// monitor receives the webhook's messages and the alive calls.
type monitor struct {
	url string

	mu        sync.Mutex
	alarms    map[string]bool // by the code of the problem
	lastAlive time.Time
}

func startMonitor(t *testing.T, ln net.Listener) *monitor {
	m := &monitor{url: "http://" + ln.Addr().String(), alarms: map[string]bool{}}
	server := &http.Server{Handler: m}
	go func() { _ = server.Serve(ln) }() // until it is closed
	t.Cleanup(func() { _ = server.Close() })
	return m
}

func (m *monitor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r.URL.Path == "/alive" {
		m.lastAlive = time.Now()
		return
	}
	var message struct{ Event, Code string }
	err := json.NewDecoder(r.Body).Decode(&message)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	switch message.Event { // a failover, or a failed backup, does not say that clients are in trouble now
	case "no_primary":
		m.alarms["no_primary"] = true
	case "primary_restored":
		delete(m.alarms, "no_primary")
	case "problem":
		m.alarms[message.Code] = true
	case "problem_resolved":
		delete(m.alarms, message.Code)
	}
}

func (m *monitor) latest() (alarms []string, lastAlive time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.alarms)), m.lastAlive
}

// ask reads what a node's page shows, and its status.
func ask(ctx context.Context, port int) (answer, status.Doc, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	var (
		a   answer
		doc status.Doc
	)
	err := errors.Join(getJSON(ctx, port, "/verdict", &a.verdict), getJSON(ctx, port, "/status", &doc))
	a.node, a.primary, a.problems = doc.Node, doc.Primary, doc.Problems
	return a, doc, err
}

func getJSON[T any](ctx context.Context, port int, path string, into *T) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://127.0.0.1:%d%s", port, path), nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return json.NewDecoder(resp.Body).Decode(into)
}
