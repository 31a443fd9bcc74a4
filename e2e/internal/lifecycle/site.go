// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/tools/manual"
)

var secondSite = []string{"b1", "b2", "b3"}

func followAddress(nodes []string) string {
	return "postgresql://mover:change-me@" + strings.Join(nodes, ",")
}

func (w *world) container(ctx context.Context, node string) (docker.Container, error) {
	if c, found := w.second[node]; found {
		return c, nil
	}
	return w.Container(ctx, node)
}

func (w *world) dsn(node string) (string, error) {
	i := slices.Index(secondSite, node)
	if i < 0 {
		return w.NodeDSN(node)
	}
	password, err := w.Password()
	return fmt.Sprintf("postgresql://postgres:%s@127.0.0.1:%d/postgres", password, w.Slot.SparePorts()[i]), err
}

// succeed runs a command that must end with 0.
func (w *world) succeed(ctx context.Context, node, line string) (string, error) {
	res, err := w.pgquorum(ctx, node, line)
	return strings.TrimSpace(res.Stdout), cmp.Or(err, harness.ErrorIf(res.Code != 0, fmt.Sprintf("%s on %s ends with %d: %s", line, node, res.Code, res.Stderr)))
}

func (w *world) statusOn(ctx context.Context, node string) (d status.Doc, err error) {
	res, err := w.pgquorum(ctx, node, "status --json")
	return d, cmp.Or(err, json.Unmarshal([]byte(res.Stdout), &d))
}

// pollSlowly is for checks that start processes, whose CPU the six nodes need.
func (w *world) pollSlowly(ctx context.Context, what string, missing func(context.Context) error) error {
	pace := time.Tick(500 * time.Millisecond)
	return w.Poll(ctx, what, func(ctx context.Context) error {
		err := missing(ctx)
		if err != nil {
			<-pace
		}
		return err
	})
}

func (w *world) AddSite(ctx context.Context) error {
	w.MustSQL(w.PrimaryNode(), manual.Block(w.T, "follow-role")+";"+manual.Block(w.T, "follow-rewind"))
	w.ExecOnPrimary("pgquorum hba add host replication,all mover all scram-sha-256")
	for _, node := range w.Nodes() {
		w.options.NodeEnv[node]["PGQUORUM_FOLLOW"] = followAddress(secondSite)
		if err := cmp.Or(w.Recreate(ctx, node, ""), w.Redundant(ctx)); err != nil {
			return err
		}
	}
	password, err := w.Password()
	if err != nil {
		return err
	}
	w.second, w.active, w.standby = map[string]docker.Container{}, w.data, secondSite
	for i, node := range secondSite {
		c, err := docker.Start(ctx, docker.Options{
			Image: w.image, Name: w.Slot.Name + "-" + node, Label: harness.OwnLabel,
			Flags: harness.MemberFlags(node, strings.Join(secondSite, ","), "--network", w.Project()+"_default", "--network-alias", node, "--restart", "unless-stopped",
				"-p", fmt.Sprintf("127.0.0.1:%d:5432", w.Slot.SparePorts()[i]), "-e", "POSTGRES_PASSWORD="+password, "-e", "PGQUORUM_FOLLOW="+followAddress(w.data)),
		})
		if err != nil {
			return err
		}
		w.second[node] = c
		w.T.Cleanup(func() { w.Must(c.Remove(context.Background())) })
	}
	return w.awaitStandby(ctx, false)
}

func (w *world) AwaitSite(ctx context.Context) error { return w.awaitStandby(ctx, true) }

func (w *world) awaitStandby(ctx context.Context, mayReinit bool) error {
	if err := w.pollSlowly(ctx, "the standby cluster to stream", func(ctx context.Context) error {
		d, err := w.statusOn(ctx, w.standby[0])
		for _, f := range d.Followers {
			if mayReinit && strings.Contains(f.Trouble, "pgquorum reinit") {
				_, failed := w.succeed(ctx, f.Name, "reinit --may-lose-commits "+f.Name)
				w.say(fmt.Sprintf("  reinit of %s (%v), because %s", f.Name, failed, f.Trouble))
			}
			err = errors.Join(err, harness.ErrorIf(f.State != status.StateStreaming || f.Trouble != "", f.Name+" is "+f.State+": "+f.Trouble))
		}
		return cmp.Or(err, harness.ErrorIf(len(d.Followers) != len(w.standby), "it is "+d.Phase))
	}); err != nil {
		return err
	}
	return w.haveAllRows(ctx, w.standby)
}

// primaryOf waits until a site has a primary from which its standbys stream.
func (w *world) primaryOf(ctx context.Context, site []string) (primary string, err error) {
	err = w.pollSlowly(ctx, "the site of "+site[0]+" to be redundant", func(ctx context.Context) error {
		d, err := w.statusOn(ctx, site[0])
		primary = d.Primary
		return cmp.Or(err, harness.ErrorIf(!d.Redundant, fmt.Sprint(d.Problems)))
	})
	return primary, err
}

// countLogged counts a text in the logs of some nodes.
func (w *world) countLogged(ctx context.Context, nodes []string, text string) (n int) {
	for _, node := range nodes {
		c, err := w.container(ctx, node)
		w.Must(err)
		n += strings.Count(harness.Logs(w.T, c), text)
	}
	return n
}

func (w *world) eachContainer(ctx context.Context, nodes []string, do func(docker.Container, context.Context) error) error {
	return harness.InParallel(nodes, func(node string) error {
		c, err := w.container(ctx, node)
		if err != nil {
			return err
		}
		return do(c, ctx)
	})
}

// operate runs a command once or, where a kill may have come between, until it succeeds.
func (w *world) operate(ctx context.Context, node, line string, interrupted bool) error {
	run := func(ctx context.Context) error {
		text, err := w.succeed(ctx, node, line+" --timeout 150s")
		if err == nil {
			w.say("  " + text)
		}
		return err
	}
	if interrupted {
		return w.pollSlowly(ctx, line+" to succeed", run)
	}
	return run(ctx)
}

// lagStaleness is how old a reported lag may be: a step waits up to 3 s for a server, and follows the last by 1 s.
const lagStaleness = 5 * time.Second

// fallBehind stops the standby cluster's WAL receivers, and returns the time up to which it then claims to have everything.
func (w *world) fallBehind(ctx context.Context) (claimed time.Time, err error) {
	if err := w.eachContainer(ctx, w.standby, func(c docker.Container, ctx context.Context) error {
		res, err := c.Exec(ctx, "bash", "-c", `kill -STOP $(psql -XAt -U postgres -c 'select pid from pg_stat_wal_receiver')`)
		return cmp.Or(err, harness.ErrorIf(res.Code != 0, res.Stderr))
	}); err != nil {
		return claimed, err
	}
	if err := w.Acked(ctx, 160); err != nil { // they take longer than lagStaleness, so a lag of 0 is found out
		return claimed, err
	}
	now := time.Now()
	d, err := w.statusOn(ctx, w.standby[0])
	for _, f := range d.Followers {
		if f.LagMS == nil {
			continue
		}
		if at := now.Add(-time.Duration(*f.LagMS)*time.Millisecond - lagStaleness); at.After(claimed) {
			claimed = at
		}
	}
	return claimed, cmp.Or(err, harness.ErrorIf(claimed.IsZero(), "no node reports a lag"))
}

func (w *world) LoseSite(ctx context.Context, victim string) error {
	claimed, err := w.fallBehind(ctx)
	if err != nil {
		return err
	}
	// The standby cluster is killed too, because its sockets have the missing WAL.
	if err := cmp.Or(w.eachContainer(ctx, slices.Concat(w.active, w.standby), docker.Container.Kill), w.eachContainer(ctx, w.standby, docker.Container.Restart)); err != nil {
		return err
	}
	all := w.Ledger.Snapshot()
	w.active, w.standby = w.standby, w.active
	if err := w.pollSlowly(ctx, "promote to name the loss", func(ctx context.Context) error { return w.needsConsent(ctx, w.active[0], "promote") }); err != nil {
		return err
	}
	if err := w.operate(ctx, w.active[0], "promote --may-lose-commits", false); err != nil {
		return err
	}
	w.Ledger.GiveUp(claimed)
	kept := w.Ledger.Snapshot()
	rows, err := w.Ledger.Stored(ctx)
	if err != nil {
		return err
	}
	if err := ledger.Check(kept, rows).Missing(); err != nil {
		return FalseClaim{claimLag, err}
	}
	w.tried[claimLag]++
	lost := len(slices.DeleteFunc(all, func(a ledger.Attempt) bool { return a.Outcome != ledger.Acknowledged || slices.Contains(rows, a.Key) }))
	if lost == 0 {
		return errors.New("the standby cluster did not lag")
	}
	return w.bringSiteBack(ctx, victim, lost)
}

func (w *world) needsConsent(ctx context.Context, node, line string) error {
	res, err := w.pgquorum(ctx, node, line)
	return cmp.Or(err, harness.ErrorIf(res.Code != 1 || !strings.Contains(res.Stderr, "--may-lose-commits"), fmt.Sprintf("%s answers %+v", line, res)))
}

func (w *world) bringSiteBack(ctx context.Context, victim string, lost int) error {
	node, back, clones := w.standby[0], time.Now(), w.countLogged(ctx, w.standby, cloneMessage)
	if err := w.eachContainer(ctx, w.standby, docker.Container.Restart); err != nil {
		return err
	}
	for _, site := range [][]string{w.active, w.standby} {
		if _, err := w.primaryOf(ctx, site); err != nil {
			return err
		}
	}
	if err := w.needsConsent(ctx, node, "demote"); err != nil {
		return err
	}
	killed := w.arm(ctx, map[string]killPoint{"rewinding-node": {on: w.standby, when: has("*/docker/pgquorum.rewind", "")}}[victim])
	if err := w.operate(ctx, node, "demote --may-lose-commits", victim != nobody); err != nil {
		return err
	}
	w.Ledger.GiveUp(back) // the writers may have found the lost site before it was demoted
	if err := cmp.Or(killed(), w.Acked(ctx, 5), w.awaitStandby(ctx, false)); err != nil {
		return err
	}
	clones = w.countLogged(ctx, w.standby, cloneMessage) - clones
	text, err := w.succeed(ctx, node, "discarded --json")
	var sets []status.Discarded
	if err = cmp.Or(err, json.Unmarshal([]byte(text), &sets)); err != nil {
		return err
	}
	w.say(fmt.Sprintf("  %d rows were lost, and %d nodes cloned", lost, clones))
	saved := slices.ContainsFunc(sets, func(d status.Discarded) bool { return d.At > back.UnixMilli() && d.Transactions >= lost })
	return cmp.Or(harness.ErrorIf(!saved, "the lost rows are not saved: "+text), harness.ErrorIf(clones == len(w.standby), "no node was rewound"))
}
