// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/pgquorum/pgquorum/cli"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/volume"
	"github.com/pgquorum/pgquorum/volume/departure"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// `pgquorum leave` turns a cluster back into a single server. This file is the command, which docker exec runs beside
// the node. It asks the node to end the cluster. The node then moves the data back to its origin, the directory in
// which the single server had it, and stores each step in a departure record on the volume. The node's socket closes on
// the way, so the command reads that record to learn the result. Last, as root, it gives the files back to their former
// owner.

const (
	leavePoll     = 10 * time.Millisecond
	nodeStartWait = 15 * time.Second
)

// removeOverride is for a Compose project in which an override file has put the cluster in a single server's place.
const removeOverride = "Remove the override file, and run: docker compose up -d --remove-orphans\n"

// leaveCommand has the node in this container end its cluster, and follows the departure on the volume. The node does
// not need it for that, so it may be interrupted and repeated.
func leaveCommand(ctx context.Context, in invocation) int {
	c := leaveClient{in: in}
	if err := c.run(ctx); err != nil {
		fmt.Fprintln(in.stderr, "pgquorum:", withoutControls(err.Error()))
		return exitFailure
	}
	return exitOK
}

type leaveClient struct {
	in       invocation
	stateDir string
	record   *departure.Record // as last read; nil: the cluster has not ended
}

func (c *leaveClient) run(ctx context.Context) error {
	if err := c.findState(); err != nil {
		return err
	}
	timeout := c.in.parsed.Duration(command.Timeout)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := c.endCluster(ctx, timeout); err != nil {
		return err
	}
	if c.hasAdoptedNothing() {
		return c.reportUntouched()
	}
	err := c.await(ctx, func(r *departure.Record) bool { return r != nil && (r.Step == departure.StepDone || r.Failure != "") })
	switch r := c.record; {
	case err != nil:
		return fmt.Errorf("leave: the cluster has ended, and this node is still at work: run pgquorum leave again to wait for it (%w)", err)
	case r.Home == nil: // only the last primary's record has a directory to move the data to
		return errors.New("leave: the cluster has ended, and this node has only a spare copy: repeat pgquorum leave on the node where it began")
	case r.Failure != "":
		return fmt.Errorf("leave: the cluster has ended, but its data is not ready: %s. This node keeps trying: remove the cause, and run pgquorum leave again", r.Failure)
	}
	if err := c.restoreOwner(c.record.Home); err != nil {
		return err
	}
	c.report()
	if config.InPlace(c.in.env) {
		return nodeUser(c.stateDir).runAs(func() error { return departure.Tidy(c.stateDir) })
	}
	return nil
}

func (c *leaveClient) findState() error {
	getenv := c.in.call().Getenv
	asked, ok := volumeRequest(c.in.env, getenv("PGDATA"))
	hasSecret := config.Lookup(c.in.env, "PGQUORUM_SECRET")+config.Lookup(c.in.env, "PGQUORUM_SECRET_FILE") != ""
	if !ok || (!hasSecret && !asked.InPlace) || !config.ClusterMode(c.in.env) {
		return errors.New("leave: this container is not a data node of a cluster: run the command on the node whose volume is to keep the data, usually the first")
	}
	asked.StateDir = getenv("PGQUORUM_STATE_DIR")
	facts, err := inspectVolume(asked)
	layout := volume.FindLayout(asked, facts)
	c.stateDir = layout.StateDir
	if err == nil && asked.InPlace && layout.DataDir != asked.DataDir {
		return fmt.Errorf("leave: the data is in %s, and the plain server of this image would look in %s: "+
			"add PGDATA=%[1]s to the service's environment in your compose file, and deploy that, as with docker compose up -d; then leave", layout.DataDir, asked.DataDir)
	}
	return err
}

// await reads the record until it is as wanted. One from an earlier container (Returns) is about to be cleared, because
// the volume becomes a member's again, and does not count.
func (c *leaveClient) await(ctx context.Context, wanted func(*departure.Record) bool) error {
	container := departure.ThisContainer()
	return poll.Until(ctx, leavePoll, func() (done bool, err error) {
		c.record, err = departure.Load(c.stateDir)
		if c.record != nil && c.record.Returns(container) {
			c.record = nil
		}
		return err == nil && wanted(c.record), err
	})
}

// endCluster sends the request, unless the record shows that the cluster has ended already.
func (c *leaveClient) endCluster(ctx context.Context, timeout time.Duration) error {
	starting, cancel := context.WithTimeout(ctx, nodeStartWait)
	defer cancel()
	_ = c.await(starting, func(r *departure.Record) bool { // the request reports a node that does not answer
		_, err := c.in.call().NodeStatus(starting)
		return r != nil || err == nil
	})
	if c.record != nil {
		return nil
	}
	r, err := command.Named(cluster.OpLeave).Request(c.in.parsed)
	if err != nil {
		return err
	}
	var refusal bytes.Buffer
	quiet := c.in
	quiet.stdout, quiet.stderr = io.Discard, &refusal
	code := operatorCommand(func(ctx context.Context, call cli.Call) int { return call.Send(ctx, r, timeout) })(ctx, quiet)
	if ended, _ := departure.Load(c.stateDir); code == exitOK || (ended != nil && !ended.Returns(departure.ThisContainer())) {
		return nil // the node may have closed its socket before it answered
	}
	return errors.New(strings.TrimPrefix(strings.TrimSpace(refusal.String()), "pgquorum: "))
}

// hasAdoptedNothing reports whether no cluster had formed, so that the data has never moved. It follows a request that
// the node has accepted. A member deletes its raft state only after it has written the record of its departure, so the
// order of these two looks matters.
func (c *leaveClient) hasAdoptedNothing() bool {
	if fsinfo.HasEntry(filepath.Join(c.stateDir, "raft")) {
		return false
	}
	record, err := departure.Load(c.stateDir)
	return err == nil && (record == nil || record.Returns(departure.ThisContainer()))
}

// lastStep is what remains to do in a swapped project.
func (c *leaveClient) lastStep() string {
	if config.Pasted(c.in.env) {
		return "Now " + wayBackInPlace(c.in.env) + ".\n"
	}
	return removeOverride
}

func (c *leaveClient) reportUntouched() error {
	home, err := origin.Load(c.stateDir)
	if err == nil {
		err = c.restoreOwner(&home)
	}
	if err != nil {
		return err
	}
	fmt.Fprint(c.in.stdout, "No cluster has begun, and the data is where the single server left it.\n"+c.lastStep())
	return nil
}

// restoreOwner gives the data back to the user of another image. The node has dropped the privilege for that. Its user
// can write the record, which therefore names neither root nor anything off the volume.
func (c *leaveClient) restoreOwner(home *origin.Origin) error {
	if home.UID <= 0 { // the data had no other owner
		return nil
	}
	if os.Geteuid() != 0 {
		return fmt.Errorf("leave: the data is in %s, and has to belong to user id %d again: repeat pgquorum leave as root", home.Dir, home.UID)
	}
	mount, err := volume.MountPointOf(c.stateDir)
	if err != nil {
		return err
	}
	if on, _ := volume.MountPointOf(home.Dir); mount == "/" || on != mount {
		return fmt.Errorf("leave: %s is not on this node's volume: give it to user id %d yourself", home.Dir, home.UID)
	}
	owner := osUser{Name: strconv.Itoa(home.UID), UID: home.UID}
	for dir := filepath.Dir(home.Dir); config.Inside(dir, mount); dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && ownerUID(info) == unprivilegedUser().UID { // the adoption has taken it
			if err := owner.chown(dir, false); err != nil {
				return err
			}
		}
	}
	return owner.chown(home.Dir, true)
}

func (c *leaveClient) report() {
	r := c.record
	notes := ""
	for _, note := range r.Notes {
		notes += "note: " + note + "\n"
	}
	if config.InPlace(c.in.env) {
		fmt.Fprint(c.in.stdout, withoutControls("Postgres runs as a plain server again, and no more backups are taken.\n"+notes+c.lastStep()))
		return
	}
	text := "The cluster has ended. This node's volume has every commit.\n"
	if r.End.MayLose {
		text = "This node has left by itself. The other nodes may have newer commits, and may still serve.\n"
	}
	text += fmt.Sprintf("A single server of PostgreSQL %d can start on %s.\n", kit.DataMajor(r.Home.Dir), r.Home.Dir) + notes
	if c.in.call().Getenv("PGQUORUM_ADOPT_FROM") != "" {
		text += removeOverride +
			"If that file gives the other nodes host directories, those stay until you delete them.\n" +
			"So do the cluster's own volumes. They are then among those of: docker volume ls -f dangling=true\n"
	} else {
		text += "Remove the cluster's containers on every machine, but not this volume: docker compose down, without -v\n"
		if name, point := volume.NameAt(r.Home.Dir); name != "" {
			text += fmt.Sprintf("Then start that server with: -e PGDATA=%s -v %s:%s\n", r.Home.Dir, name, point)
		}
	}
	fmt.Fprint(c.in.stdout, withoutControls(text))
}

// withoutControls keeps text from the volume from controlling a terminal.
func withoutControls(text string) string {
	return strings.Map(func(r rune) rune {
		if r != '\n' && unicode.IsControl(r) {
			return '?'
		}
		return r
	}, text)
}
