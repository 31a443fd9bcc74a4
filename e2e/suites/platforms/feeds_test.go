// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/e2e/machines"
)

// feedsKey is a key for Miniflux's API. A password would cost the machines a bcrypt for each request.
const feedsKey = "key-of-the-test"

// feedsUser creates five categories a second in the Miniflux of one machine, whether that is on or off.
type feedsUser struct {
	machine string
	client  http.Client
	url     string
	stop    func()

	mu           sync.Mutex
	acknowledged []category
	lastErr      error
}

// category is one that Miniflux has confirmed.
type category struct {
	title      string
	sent, done time.Time
}

func startFeedsUser(ctx context.Context, lab *machines.Lab, machine string) *feedsUser {
	u := &feedsUser{machine: machine, url: "http://" + lab.Address(machine) + ":8080/v1/categories"}
	u.client = http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: lab.On(machines.Switch).Dial, DisableKeepAlives: true}}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { u.work(ctx) })
	u.stop = func() {
		cancel()
		running.Wait()
	}
	return u
}

func (u *feedsUser) work(ctx context.Context) {
	pace := time.NewTicker(200 * time.Millisecond)
	defer pace.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-pace.C:
		}
		c := category{sent: time.Now()}
		c.title = fmt.Sprintf("by-%s-%d", u.machine, c.sent.UnixMicro())
		err := u.create(ctx, c.title)
		c.done = time.Now()
		u.mu.Lock()
		u.lastErr = err
		if err == nil {
			u.acknowledged = append(u.acknowledged, c)
		}
		u.mu.Unlock()
	}
}

func (u *feedsUser) create(ctx context.Context, title string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, u.url, strings.NewReader(`{"title": "`+title+`"}`))
	if err != nil {
		return err
	}
	req.Header.Set("X-Auth-Token", feedsKey)
	res, err := u.client.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusCreated {
		body, _ := io.ReadAll(res.Body) // for the message only
		return fmt.Errorf("%s: %s", res.Status, body)
	}
	return nil
}

// checkWorksSince fails unless a request that was sent after that moment has succeeded.
func (u *feedsUser) checkWorksSince(moment time.Time) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	count := len(u.acknowledged)
	if count > 0 && u.acknowledged[count-1].sent.After(moment) {
		return nil
	}
	return errors.Join(errors.New("no category was created"), u.lastErr)
}

// longestPause is the longest time between two successes, of which the second came after that moment.
func (u *feedsUser) longestPause(since time.Time) (longest time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for i := 1; i < len(u.acknowledged); i++ {
		before, after := u.acknowledged[i-1].done, u.acknowledged[i].done
		if after.After(since) {
			longest = max(longest, after.Sub(before))
		}
	}
	return longest
}

func (u *feedsUser) titles() (titles []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, c := range u.acknowledged {
		titles = append(titles, c.title)
	}
	return titles
}
