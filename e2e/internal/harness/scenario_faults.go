// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// isRunning reports whether a node's container is running.
func (c *ScenarioCluster) isRunning(ctx context.Context, node string) bool {
	box, err := c.Container(ctx, node)
	if err != nil {
		return false
	}
	s, err := box.State(ctx)
	return err == nil && s.Running
}

// targets are the nodes that a fault hits: those named, or all that are up (or down).
func (c *ScenarioCluster) targets(ctx context.Context, nodes []string, up bool) []string {
	if len(nodes) > 0 {
		return nodes
	}
	return slices.DeleteFunc(c.Nodes(), func(n string) bool { return c.isRunning(ctx, n) != up })
}

// Kill implements scenario.Faults. On machines of a lab, the container dies with its machine's power.
func (c *ScenarioCluster) Kill(ctx context.Context, part string, nodes ...string) error {
	return InParallel(c.targets(ctx, nodes, true), func(n string) error {
		box, err := c.findContainer(ctx, n)
		switch {
		case err != nil:
			return err
		case part == "postgres":
			return killPostmasterOf(ctx, box)
		case c.Lab != nil:
			return c.Lab.PowerCut(ctx, n)
		case !isTriggered(ctx):
			return box.Kill(ctx)
		}
		if err := box.KillInit(ctx); err != nil {
			return err
		}
		_, err = box.Stop(ctx, 0) // else the restart policy starts it again
		return err
	})
}

// Bounce implements scenario.Faults.
func (c *ScenarioCluster) Bounce(ctx context.Context, nodes ...string) error {
	return InParallel(c.targets(ctx, nodes, true), func(n string) error {
		box, err := c.findContainer(ctx, n)
		if err != nil {
			return err
		}
		if err := box.KillInit(ctx); err != nil {
			return err
		}
		return c.Poll(ctx, n+" to be started again", func(context.Context) error {
			// PID 1 is the container runtime's at first, and a signal sent to that is lost.
			all, err := box.Processes()
			if err == nil && !slices.ContainsFunc(all, func(p docker.Process) bool { return p.Inner == 1 && p.Name == "pgquorum" }) {
				err = fmt.Errorf("its processes are %v", all)
			}
			return err
		})
	})
}

// Stop implements scenario.Faults. On machines of a lab, the machine is shut down.
func (c *ScenarioCluster) Stop(ctx context.Context, nodes ...string) error {
	return InParallel(c.targets(ctx, nodes, true), func(n string) error {
		if c.Lab != nil {
			return c.Lab.Shutdown(ctx, n)
		}
		box, err := c.findContainer(ctx, n)
		if err != nil {
			return err
		}
		code, err := box.Stop(ctx, 20*time.Second)
		if err == nil && code != 0 {
			err = fmt.Errorf("%s exited with code %d", n, code)
		}
		return err
	})
}

// Start implements scenario.Faults.
func (c *ScenarioCluster) Start(ctx context.Context, nodes ...string) error {
	nodes = c.targets(ctx, nodes, false)
	err := InParallel(nodes, func(n string) error {
		if c.Lab != nil {
			if err := c.Lab.Boot(ctx, n); err != nil {
				return err
			}
		}
		if slices.Contains(c.wiped, n) {
			return c.Up(ctx, n)
		}
		if c.Lab != nil {
			return nil // its Docker starts what ran before
		}
		if c.isRunning(ctx, n) {
			return fmt.Errorf("%s is up", n)
		}
		box, err := c.Container(ctx, n)
		if err != nil {
			return err
		}
		return box.Restart(ctx)
	})
	c.wiped = slices.DeleteFunc(c.wiped, func(n string) bool { return slices.Contains(nodes, n) })
	return err
}

// Freeze implements scenario.Faults.
func (c *ScenarioCluster) Freeze(ctx context.Context, part, node string) error {
	box, err := c.findContainer(ctx, node)
	if err != nil {
		return err
	}
	if part == "container" && !isTriggered(ctx) {
		c.recordFrozen(node, nil)
		return box.Pause(ctx)
	}
	pids, err := processesOf(box, part)
	if err != nil {
		return err
	}
	c.recordFrozen(node, pids)
	for _, pid := range pids {
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("stop process %d of %s: %w", pid, node, err)
		}
	}
	return c.Poll(ctx, part+" of "+node+" to be stopped", func(context.Context) error {
		for _, pid := range pids {
			if s := processState(pid); s != "T" && s != "Z" && s != "" { // a stopped postmaster reaps no child
				return fmt.Errorf("process %d is in state %s", pid, s)
			}
		}
		return nil
	})
}

func (c *ScenarioCluster) recordFrozen(node string, pids []int) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.frozen[node] = pids
}

// processesOf are the processes of a part of a container: init, postgres, or container.
func processesOf(box docker.Container, part string) ([]int, error) {
	switch part {
	case "postgres":
		return postgresPIDs(box)
	case "postmaster":
		pids, err := postgresPIDs(box)
		return pids[:min(1, len(pids))], err
	}
	first, err := box.Init()
	if err != nil || part == "init" {
		return []int{first}, err
	}
	all, err := box.Processes()
	pids := []int{first}
	for _, p := range all {
		if p.Pid != first {
			pids = append(pids, p.Pid)
		}
	}
	return pids, err
}

// Thaw implements scenario.Faults. Processes killed in the meantime are skipped.
func (c *ScenarioCluster) Thaw(ctx context.Context, node string) error {
	c.Mu.Lock()
	pids, ok := c.frozen[node]
	delete(c.frozen, node)
	c.Mu.Unlock()
	if !ok {
		return fmt.Errorf("%s is not frozen", node)
	}
	if c.Watch != nil {
		c.Watch.Thawed()
		defer c.Watch.Thawed()
	}
	if len(pids) == 0 {
		box, err := c.Container(ctx, node)
		if err != nil {
			return err
		}
		if s, err := box.State(ctx); err != nil || !s.Paused {
			return err
		}
		return box.Unpause(ctx)
	}
	for _, pid := range pids {
		if processState(pid) != "T" {
			continue
		}
		if err := syscall.Kill(pid, syscall.SIGCONT); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("thaw process %d of %s: %w", pid, node, err)
		}
	}
	return nil
}

// Cut implements scenario.Faults. In a lab, a node partitioned from all others loses its network link.
func (c *ScenarioCluster) Cut(ctx context.Context, what, node string, from ...string) error {
	if c.Lab != nil && what == "all" && len(from) == 0 {
		c.recordHeal(func(ctx context.Context) error { return c.Lab.Heal(ctx, node) })
		return c.Lab.Disconnect(ctx, node)
	}
	if len(from) == 0 {
		from = slices.DeleteFunc(c.Standbys(node), func(n string) bool { return !c.isRunning(ctx, n) })
	}
	box, err := c.findContainer(ctx, node)
	if err != nil {
		return err
	}
	var peers []docker.Container
	for _, n := range from {
		p, err := c.findContainer(ctx, n)
		if err != nil {
			return err
		}
		peers = append(peers, p)
	}
	cut := box.Cut
	if isTriggered(ctx) {
		cut = box.CutNow
	}
	ports := map[string][]int{"raft": {RaftPort}, "replication": {PostgresPort}, "all": {PostgresPort, RaftPort}}
	for _, port := range ports[what] {
		heal, err := cut(ctx, port, APIPort, peers...)
		c.recordHeal(heal)
		if err != nil {
			return err
		}
	}
	return nil
}

// recordHeal remembers how to end a partition. A nil function is ignored.
func (c *ScenarioCluster) recordHeal(heal HealFunc) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	if heal != nil {
		c.heals = append(c.heals, heal)
	}
}

// Heal implements scenario.Faults.
func (c *ScenarioCluster) Heal(ctx context.Context) error {
	c.Mu.Lock()
	frozen, heals := slices.Sorted(maps.Keys(c.frozen)), c.heals
	c.heals = nil
	clear(c.wires)
	c.Mu.Unlock()
	var errs []error
	for _, n := range frozen {
		errs = append(errs, c.Thaw(ctx, n))
	}
	healed := make(chan error)
	for _, heal := range heals { // concurrently: partitions may overlap, and each heal verifies that its ports are reachable
		go func() { healed <- heal(ctx) }()
	}
	for range heals {
		errs = append(errs, <-healed)
	}
	return errors.Join(errs...)
}

// Reset makes the cluster redundant for the next scenario.
func (c *ScenarioCluster) Reset() error {
	ctx, cancel := c.WithTimeout(HangTimeout)
	defer cancel()
	return errors.Join(c.Heal(ctx), c.Start(ctx), c.Redundant(ctx))
}

// Wipe implements scenario.Faults.
func (c *ScenarioCluster) Wipe(ctx context.Context, node string) error {
	if c.isRunning(ctx, node) {
		if err := c.Kill(ctx, "container", node); err != nil {
			return err
		}
	}
	c.wiped = append(c.wiped, node)
	if c.Lab != nil { // a new machine in its place
		return c.Lab.Replace(node, c.Lab.Address(node))
	}
	return c.Cluster.Wipe(ctx, node)
}

func (c *ScenarioCluster) copyOf(node string) string { return c.Volume(node) + "-saved" }

// copyVolume makes one volume the same as another.
func (c *ScenarioCluster) copyVolume(ctx context.Context, from, to string) error {
	const line = `find /to -mindepth 1 -delete && cp -a /from/. /to/ && diff -rq --no-dereference /from /to`
	_, err := docker.Command(ctx, "run", "--rm", "-v", from+":/from:ro", "-v", to+":/to", "--entrypoint", "bash", c.Image, "-ec", line)
	return err
}

// Save implements scenario.Faults.
func (c *ScenarioCluster) Save(ctx context.Context, node string) error {
	if c.isRunning(ctx, node) {
		return fmt.Errorf("%s is up: stop or kill it first", node)
	}
	c.saved = append(c.saved, node)
	return c.copyVolume(ctx, c.Volume(node), c.copyOf(node))
}

// Restore implements scenario.Faults.
func (c *ScenarioCluster) Restore(ctx context.Context, node string) error {
	if c.isRunning(ctx, node) || !slices.Contains(c.saved, node) {
		return fmt.Errorf("%s is up, or nothing of it was saved", node)
	}
	return c.copyVolume(ctx, c.copyOf(node), c.Volume(node))
}

// RemoveVolumeCopies removes the volumes that Save made.
func (c *ScenarioCluster) RemoveVolumeCopies() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, n := range c.saved {
		if _, err := docker.Command(ctx, "volume", "rm", "-f", c.copyOf(n)); err != nil {
			c.T.Errorf("clean up: %v", err)
		}
	}
}

// DropWAL implements scenario.Faults.
func (c *ScenarioCluster) DropWAL(ctx context.Context, node string) error {
	for _, s := range []string{"select pg_switch_wal()", "checkpoint"} {
		if _, err := c.SQL(ctx, node, s); err != nil {
			return err
		}
	}
	keep, err := c.SQL(ctx, node, "select pg_walfile_name(redo_lsn) from pg_control_checkpoint()")
	if err != nil {
		return err
	}
	gone, err := c.Exec(ctx, node, `cd "$PGDATA"/pg_wal && n=0 && for f in $(ls | grep -E '^[0-9A-F]{24}$'); do `+
		`if [ "${f:8}" \< "`+keep[8:]+`" ]; then rm "$f"; n=$((n + 1)); fi; done; echo $n`)
	if err == nil && gone == "0" {
		err = fmt.Errorf("%s kept no segment before %s", node, keep)
	}
	return err
}

// ResetWAL loses what a node that is down has written since its last checkpoint.
func (c *ScenarioCluster) ResetWAL(ctx context.Context, node string) error {
	if c.isRunning(ctx, node) {
		return fmt.Errorf("%s is up: stop or kill it first", node)
	}
	box, err := c.Container(ctx, node)
	if err != nil {
		return err
	}
	return EditStoppedData(ctx, box, ResetWALScript)
}

// GrowWAL implements scenario.Faults. It uses one statement: a partitioned primary is replaced after 10 s, and on a
// busy host each statement takes a second.
func (c *ScenarioCluster) GrowWAL(ctx context.Context, node string) error {
	_, err := c.SQL(ctx, node, `do $$ declare was pg_lsn := pg_current_wal_flush_lsn(); begin
		set synchronous_commit = local; create table unconfirmed as select generate_series(1, 1000); drop table unconfirmed; commit;
		assert pg_current_wal_flush_lsn() - was > 10000, 'its WAL has not grown by 10000 bytes'; end $$`)
	return err
}

// BlockReplay implements scenario.Faults.
func (c *ScenarioCluster) BlockReplay(ctx context.Context, node string) error {
	if _, err := c.SQL(ctx, node, "select pg_wal_replay_pause()"); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second) // a node that does not stream resumes its replay (PROTOCOL 5.5.g)
	defer cancel()
	return docker.Wait(ctx, "replay on "+node+" to pause", func(ctx context.Context) error {
		state, err := c.SQL(ctx, node, "select pg_get_wal_replay_pause_state()")
		if err == nil && state != "paused" {
			err = errors.New("it is " + state)
		}
		return err
	})
}

// Promote implements scenario.Faults.
func (c *ScenarioCluster) Promote(ctx context.Context, node string) error {
	done, err := c.SQL(ctx, node, "select pg_promote(false)")
	if err == nil && done != "t" {
		err = errors.New("it was not promoted")
	}
	return err
}

// Switchover implements scenario.Faults.
func (c *ScenarioCluster) Switchover(ctx context.Context, to string) error {
	p, err := c.Primary(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // not --timeout: the command may be frozen together with its node
	defer cancel()
	_, err = c.Exec(ctx, p, strings.TrimSpace("pgquorum switchover "+to))
	return err
}

var errSimOnly = errors.New("only the simulation has this step")

// Reboot implements scenario.Faults.
func (c *ScenarioCluster) Reboot(context.Context, string) error { return errSimOnly }

// DamageWAL implements scenario.Faults.
func (c *ScenarioCluster) DamageWAL(context.Context, string) error { return errSimOnly }

// Strike implements scenario.Faults.
func (c *ScenarioCluster) Strike(context.Context, string, string, bool, uint64) error {
	return errSimOnly
}

// Pass implements scenario.Faults.
func (c *ScenarioCluster) Pass(context.Context, time.Duration) error { return errSimOnly }

// Rewinding implements scenario.Waits.
func (c *ScenarioCluster) Rewinding(context.Context, string) error { return errSimOnly }
