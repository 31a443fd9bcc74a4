// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/cookiejar"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

const clientsPerApp = 4

// runningApp is an application in its container, with its clients' results.
type runningApp struct {
	app
	container docker.Container
	base      string // URL

	mu      sync.Mutex
	results []appResult // in the order of their ends
}

type appResult struct {
	appRequest
	key          string
	client       int
	began, ended time.Time
	err          error
}

// send makes a request once, and returns the body of a good answer.
func (a *runningApp) send(ctx context.Context, c *http.Client, r appRequest, key string) (string, error) {
	method, body := http.MethodGet, strings.ReplaceAll(cmp.Or(r.form, r.json), "KEY", key)
	if body != "" {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(ctx, method, a.base+strings.ReplaceAll(r.path, "KEY", key), strings.NewReader(body))
	if err != nil {
		return "", err
	}
	req.Close = true // Go would repeat a GET that fails on a reused connection
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if r.json != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	req.Header.Set("X-Auth-Token", appPassword) // for Miniflux
	for _, cookie := range c.Jar.Cookies(req.URL) {
		if cookie.Name == "csrftoken" { // for Django
			req.Header.Set("X-CSRFToken", cookie.Value)
		}
	}
	res, err := c.Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err == nil && (res.StatusCode >= http.StatusBadRequest || !strings.Contains(string(text)+res.Header.Get("Location"), r.want)) {
		err = fmt.Errorf("%s: %s", res.Status, strings.Join(strings.Fields(string(text)), " "))
	}
	return string(text), err
}

// newClient waits until the application answers, and logs in.
func (a *runningApp) newClient(ctx context.Context) (*http.Client, error) {
	jar, err := cookiejar.New(nil)
	if err != nil {
		return nil, err
	}
	c := &http.Client{
		Jar: jar, Timeout: time.Minute, Transport: &http.Transport{}, // no proxy
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	first := a.requests[0]
	if a.login != nil {
		first = appRequest{path: a.login.path}
	}
	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	var ended error
	err = docker.Wait(ctx, a.name+" to answer", func(ctx context.Context) error {
		_, err := a.send(ctx, c, first, "first")
		if err != nil {
			if ended = a.awaitExit(ctx, time.Second); ended != nil {
				giveUp()
			}
		}
		return err
	})
	if err = cmp.Or(ended, err); err == nil && a.login != nil {
		_, err = a.send(ctx, c, *a.login, "")
	}
	return c, err
}

// awaitExit returns an error if the application's container ends within d.
func (a *runningApp) awaitExit(ctx context.Context, d time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	if code, err := a.container.Wait(ctx); err == nil {
		return fmt.Errorf("%s has ended with code %d", a.name, code)
	}
	return nil
}

// runClient makes requests until stop is closed. It repeats none.
func (a *runningApp) runClient(ctx context.Context, c *http.Client, number int, stop <-chan struct{}) {
	for n := 0; ; n++ {
		select {
		case <-stop:
			return
		case <-time.After(rand.N(2 * a.pause)):
		}
		r := appResult{appRequest: a.requests[n%len(a.requests)], key: fmt.Sprintf("c%dn%d", number, n), client: number, began: time.Now()}
		_, r.err = a.send(ctx, c, r.appRequest, r.key)
		a.mu.Lock()
		r.ended = time.Now()
		a.results = append(a.results, r)
		a.mu.Unlock()
	}
}

// query runs a query as the application, and returns a line for each row.
func (a *runningApp) query(ctx context.Context, sql string) (string, error) {
	res, err := a.container.Exec(ctx, "psql", "-XAtc", sql)
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("%s: %s", sql, res.Stderr)
	}
	return res.Stdout, err
}

// since returns the results that have ended after a moment.
func (a *runningApp) since(at time.Time) []appResult {
	a.mu.Lock()
	defer a.mu.Unlock()
	first, _ := slices.BinarySearchFunc(a.results, at, func(r appResult, at time.Time) int { return r.ended.Compare(at) })
	return slices.Clone(a.results[first:])
}

// checkServedSince returns an error until each client has had a good answer to a request that began after a moment.
func (a *runningApp) checkServedSince(at time.Time) error {
	results := a.since(at)
	for client := range clientsPerApp {
		if !slices.ContainsFunc(results, func(r appResult) bool { return r.client == client && r.err == nil && r.began.After(at) }) {
			return fmt.Errorf("client %d of %s has had no good answer; the last results: %v", client, a.name, results[max(0, len(results)-2):])
		}
	}
	return nil
}
