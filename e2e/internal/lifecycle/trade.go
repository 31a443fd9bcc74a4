// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

const (
	nobody       = "nobody"
	cloneMessage = "cloning the source"
)

// killPoint is a step of a trade, as the volume of a node shows it. The log would show it too late.
type killPoint struct {
	on      []string
	when    func(volume string) bool
	victims []string // none: the node that has reached it
}

func has(pattern, text string) func(string) bool {
	return func(volume string) bool {
		paths, _ := filepath.Glob(filepath.Join(volume, pattern))
		return slices.ContainsFunc(paths, func(path string) bool {
			content, _ := os.ReadFile(path)
			return strings.Contains(string(content), text)
		})
	}
}

func ceases(holds func(string) bool) func(string) bool {
	held := map[string]bool{}
	return func(volume string) bool {
		before := held[volume]
		held[volume] = holds(volume)
		return before && !held[volume]
	}
}

// arm kills PID 1 at a point, after which Docker starts the container again. The function that it returns fails unless that
// has happened.
func (w *world) arm(ctx context.Context, p killPoint) (killed func() error) {
	if p.when == nil {
		return func() error { return nil }
	}
	pids := map[string]int{}
	for _, node := range slices.Concat(p.on, p.victims) {
		c, err := w.container(ctx, node)
		w.Must(err)
		state, err := c.State(ctx)
		w.Must(cmp.Or(err, harness.ErrorIf(state.Pid == 0, node+" does not run")))
		pids[node] = state.Pid
	}
	result := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(ctx, w.StepTimeout)
		defer cancel()
		result <- p.strike(ctx, pids)
	}()
	return func() error { return <-result }
}

func (p killPoint) strike(ctx context.Context, pids map[string]int) (err error) {
	for tick := time.Tick(5 * time.Millisecond); ctx.Err() == nil; <-tick {
		i := slices.IndexFunc(p.on, func(node string) bool { return p.when(fmt.Sprintf("/proc/%d/root/var/lib/postgresql", pids[node])) })
		if i < 0 {
			continue
		}
		if p.victims == nil {
			p.victims = p.on[i : i+1]
		}
		for _, node := range p.victims {
			err = errors.Join(err, syscall.Kill(pids[node], syscall.SIGKILL))
		}
		return err
	}
	return errors.New("no node has reached the point of the kill")
}

// writes is when a site has taken writes: from the first acknowledgement to the start of the last acknowledged one.
type writes struct{ from, until time.Time }

// probe writes to every node of a site until stop is called.
func (w *world) probe(ctx context.Context, site []string) (seen func() writes, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var mu sync.Mutex
	var all writes
	var running sync.WaitGroup
	for _, node := range site {
		running.Go(func() {
			for tick := time.Tick(time.Second); ctx.Err() == nil; <-tick {
				w.probeSession(ctx, node, func(began time.Time) {
					mu.Lock()
					defer mu.Unlock()
					all = writes{cmp.Or(all.from, time.Now()), began}
				})
			}
		})
	}
	return func() writes {
		mu.Lock()
		defer mu.Unlock()
		return all
	}, func() { cancel(); running.Wait() }
}

func (w *world) probeSession(ctx context.Context, node string, wrote func(began time.Time)) {
	c, err := w.login(ctx, node, "")
	if err != nil {
		return
	}
	defer c.Close(ctx)
	for tick := time.Tick(100 * time.Millisecond); err == nil; <-tick {
		began := time.Now()
		var tag pgconn.CommandTag
		if tag, err = c.Exec(ctx, "select pg_logical_emit_message(true, 'probe', '') where not pg_is_in_recovery()"); err == nil && tag.RowsAffected() == 1 {
			wrote(began)
		}
	}
}

func (w *world) TradeSites(ctx context.Context, victim string) error {
	primary, err := w.primaryOf(ctx, w.active)
	if err != nil {
		return err
	}
	both, token := slices.Concat(w.active, w.standby), strconv.Itoa(101+w.random.IntN(9000))
	clones := w.countLogged(ctx, both, cloneMessage)
	old, stopOld := w.probe(ctx, w.active)
	defer stopOld()
	next, stopNext := w.probe(ctx, w.standby)
	defer stopNext()
	for _, line := range []string{"config set default_statistics_target=" + token, "store put trade " + token} { // too late for the periodic import
		if _, err := w.succeed(ctx, primary, line); err != nil {
			return err
		}
	}
	began := time.Now()
	if err := w.trade(ctx, primary, victim); err != nil {
		return err
	}
	if primary, err = w.primaryOf(ctx, w.active); err != nil {
		return err
	}
	if err := cmp.Or(w.Acked(ctx, 10), w.haveAllRows(ctx, w.active), w.awaitStandby(ctx, false)); err != nil {
		return err
	}
	if old().until.IsZero() || !old().until.Before(next().from) {
		return fmt.Errorf("one site took writes until %s, and the other from %s", old().until, next().from)
	}
	outage, _ := w.Ledger.Snapshot().Since(began.Add(-time.Second)).Outage()
	w.say(fmt.Sprintf("  no writes for %s", outage.Round(100*time.Millisecond)))
	w.tried["trade"]++
	key, errKey := w.succeed(ctx, primary, "store get trade")
	setting, err := w.query(ctx, primary, "show default_statistics_target")
	return cmp.Or(err, errKey, harness.ErrorIf(key != token || setting != token, "the key is "+key+" and the setting "+setting+", not "+token),
		harness.ErrorIf(w.countLogged(ctx, both, cloneMessage) != clones, "a node was cloned"))
}

// trade never gives the commands a flag that accepts a loss.
func (w *world) trade(ctx context.Context, primary, victim string) error {
	from, to := w.active, w.standby
	var absent []string
	if victim == "absent-standby" {
		absent = slices.DeleteFunc(slices.Clone(from), func(node string) bool { return node == primary })[:1]
	}
	if err := w.eachContainer(ctx, absent, docker.Container.Kill); err != nil {
		return err
	}
	demoting, promoting, recovering := has("pgquorum/demoting.json", ""), has("pgquorum/follow.json", "promoted"), has("*/docker/recovery.signal", "")
	killed := w.arm(ctx, map[string]killPoint{
		"stopping-primary":   {on: []string{primary}, when: demoting},
		"stopping-site":      {from, demoting, from},
		"changing-site":      {from, has("pgquorum/follow.json", "demoted"), from},
		"both-sites":         {[]string{primary}, has("*/docker/standby.signal", ""), slices.Concat(from, to)},
		"promoting-node":     {on: to, when: promoting},
		"promoting-site":     {to, promoting, to},
		"recovering-founder": {on: to, when: recovering},
		"recovered-founder":  {on: to, when: ceases(recovering)},
		"attaching-site":     {to, has("pgquorum/served.json", ""), from},
	}[victim])
	if err := w.operate(ctx, primary, "demote", victim != nobody); err != nil {
		return err
	}
	if err := w.operate(ctx, to[w.random.IntN(len(to))], "promote", victim != nobody); err != nil {
		return err
	}
	w.active, w.standby = to, from
	return cmp.Or(killed(), w.eachContainer(ctx, absent, docker.Container.Restart))
}
