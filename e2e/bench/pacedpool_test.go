// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// pacedPool runs a prepared statement at a fixed rate, on its TLS sessions in turn. One that still waits misses its turn.
type pacedPool struct {
	config    *pgx.ConnConfig
	statement string
	rate      int // per second
	end       context.CancelFunc
	running   sync.WaitGroup

	mu     sync.Mutex
	done   []answered  // in the order of their ends
	latest []time.Time // for each session, when its last answered statement was sent
	errors int
}

type answered struct{ sent, at time.Time }

// startPacedPool connects to a port of the gateway's container, without Docker's proxy.
func startPacedPool(ctx context.Context, tc *harness.Cluster, port uint16, sessions, rate int, statement string) *pacedPool {
	address, err := tc.Address()
	tc.Must(err)
	ip, err := docker.Command(ctx, "inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}", tc.ContainerOf(stack.Gateway).ID)
	tc.Must(err)
	p := &pacedPool{statement: statement, rate: rate, latest: make([]time.Time, sessions)}
	p.config, err = pgx.ParseConfig(address)
	tc.Must(err)
	tc.Must(harness.ErrorIf(p.config.TLSConfig == nil, "the address has no TLS"))
	p.config.Host, p.config.Port, p.config.Fallbacks, p.config.ConnectTimeout = strings.Fields(ip.Stdout)[0], port, nil, time.Minute
	pacing, end := context.WithCancel(ctx)
	p.end = end
	turns := make([]chan struct{}, sessions)
	logins := make(chan struct{}, 4)
	for i := range turns {
		turns[i] = make(chan struct{})
		logins <- struct{}{}
		p.running.Go(func() {
			conn, _ := pgx.ConnectConfig(ctx, p.config) // serve tries again, and counts that
			<-logins
			p.serve(ctx, conn, i, turns[i])
		})
	}
	p.running.Go(func() { p.pace(pacing, turns) })
	return p
}

func (p *pacedPool) pace(ctx context.Context, turns []chan struct{}) {
	for i, began := 0, time.Now(); ctx.Err() == nil; i++ {
		<-time.After(time.Until(began.Add(time.Duration(i) * time.Second / time.Duration(p.rate))))
		select {
		case turns[i%len(turns)] <- struct{}{}:
		default:
		}
	}
	for _, turn := range turns {
		close(turn)
	}
}

// serve is one session. After an error its wait goes on, until a statement succeeds.
func (p *pacedPool) serve(ctx context.Context, conn *pgx.Conn, session int, turns <-chan struct{}) {
	var sent time.Time
	var err error
	for range turns {
		if err == nil {
			sent = time.Now()
		}
		if err = nil; conn == nil || conn.IsClosed() {
			conn, err = pgx.ConnectConfig(ctx, p.config)
		}
		if err == nil {
			_, err = conn.Exec(ctx, p.statement, session)
		}
		p.mu.Lock()
		if err == nil {
			p.done, p.latest[session] = append(p.done, answered{sent, time.Now()}), sent
		} else {
			p.errors++
		}
		p.mu.Unlock()
	}
	if conn != nil {
		_ = conn.Close(ctx)
	}
}

const rateWindow = 500 * time.Millisecond

// fullWindow is 90% of the statements of a rateWindow.
func (p *pacedPool) fullWindow() int { return int(0.9 * rateWindow.Seconds() * float64(p.rate)) }

// awaitSteady waits until each session has run a further statement, and the pool has its rate.
func (p *pacedPool) awaitSteady(ctx context.Context) error {
	since := time.Now().Add(rateWindow)
	return docker.Wait(ctx, "the pool to reach its rate", func(context.Context) error {
		p.mu.Lock()
		defer p.mu.Unlock()
		first := len(p.done) - p.fullWindow()
		slow := first < 0 || time.Since(p.done[first].at) > rateWindow || slices.ContainsFunc(p.latest, since.After)
		return harness.ErrorIf(slow, fmt.Sprintf("%d statements, %d errors", len(p.done), p.errors))
	})
}

// poolOutage is what a pool has noticed of a fault.
type poolOutage struct {
	gap      time.Duration // the longest time without any answer
	longest  time.Duration // that one statement has waited
	recovery time.Duration // from the start of the gap to that of a rateWindow with 90% of the rate
	readGap  time.Duration
	errors   int
	steps    string
}

func (o poolOutage) String() string {
	return fmt.Sprintf("first commit %d ms, longest wait %d ms (%s), %d errors", o.gap.Milliseconds(), o.longest.Milliseconds(), o.steps, o.errors)
}

func (p *pacedPool) stop(fault time.Time) poolOutage {
	p.end()
	p.running.Wait()
	o, resumed := poolOutage{errors: p.errors}, 0
	for i, a := range p.done {
		if a.at.Before(fault) {
			continue
		}
		if gap := a.at.Sub(p.done[i-1].at); gap > o.gap {
			o.gap, resumed = gap, i
		}
		o.longest = max(o.longest, a.at.Sub(a.sent))
	}
	steady := resumed
	for n := p.fullWindow() - 1; steady+n < len(p.done) && p.done[steady+n].at.Sub(p.done[steady].at) > rateWindow; {
		steady++
	}
	o.recovery = p.done[steady].at.Sub(p.done[resumed-1].at)
	return o
}
