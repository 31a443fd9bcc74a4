// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/volume/datamount"
)

// The user answers the question about an exchanged data mount on the original node, which passes the choice on in its Hello
// (PROTOCOL 9.19.c). The side that loses sets its data aside, and restarts with an empty volume. The rest is an ordinary bootstrap,
// recovery or join. The choice is not stored: after an interruption, the clones that still have their data ask again.

// choiceWait is how long the clones may take to follow a choice, which includes a restart of their containers.
const choiceWait = 2 * time.Minute

var errStepsAside = errors.New("at its next start this node sets its data aside, and begins empty")

// choose carries out pgquorum use mount or pgquorum use clones.
func (d *dataMount) choose(ctx context.Context, op cluster.Op) cluster.Response {
	refuse := cluster.OutcomeRefused.Response
	switch {
	case d.original == nil:
		return refuse("run this command on " + string(d.nodes.Original) + ", which has your data mount")
	case d.differs() == datamount.None:
		return refuse("no node waits for this choice: see pgquorum status")
	case d.n.opt.Old.Waits != "":
		return refuse("this node cannot use or move what is in the mount: " + d.n.opt.Old.Waits)
	case !d.choosing.TryLock():
		return refuse("another choice is being carried out")
	}
	defer d.choosing.Unlock()
	if op == cluster.OpUseClones {
		defer d.announce("")
		return d.useClones(ctx)
	}
	restarts := d.mount().Cluster != ""
	r := d.useMount(ctx)
	if !r.OK || !restarts {
		d.announce("")
	}
	return r
}

// endsCluster reports whether the clones are making way for the mount. They must not join its old cluster when they come back.
func (d *dataMount) endsCluster() bool {
	return d != nil && d.original != nil && d.mount().Choice == datamount.UseMount
}

func (d *dataMount) useMount(ctx context.Context) cluster.Response {
	mount := d.mount()
	recovers := mount.Cluster != "" && !mount.Single // it has a member's data, which goes on as the survivor of its cluster
	if absent := d.lacking(func(datamount.Opinion) bool { return true }); len(absent) > 0 {
		return cluster.OutcomeRefused.Response("all nodes have to run for this: start " + cluster.JoinNames(absent, " and "))
	}
	if recovers { // the clones stay as they are unless this data can take their place
		if dryRun := d.recover(ctx, ""); !dryRun.OK {
			return cluster.OutcomeRefused.Response("the data in this mount cannot become the database: " + dryRun.Reason())
		}
	}
	if err := d.persuade(ctx, datamount.UseMount, func(o datamount.Opinion) bool { return !o.Member }); err != nil {
		return cluster.OutcomeFailed.Response(err.Error())
	}
	text := fmt.Sprintf("The data mount of %s is the database now. %s keep their earlier data in %s on their volumes, until you delete it",
		d.nodes.Original, cluster.JoinNames(d.nodes.Clones, " and "), datamount.AsidePattern)
	switch {
	case recovers:
		text += ". An archive that was made while this node ran may be damaged: check it with pgquorum verify"
		if r := d.recover(ctx, mount.Cluster); !r.OK {
			return cluster.OutcomeFailed.Response("the clones have set their data aside, but pgquorum recover has failed here: " + r.Reason())
		}
	case mount.Cluster != "": // the single server's data lies beside a member's, which has to make way
		if err := d.stepAside(false); err != nil {
			return cluster.OutcomeFailed.Response(err.Error())
		}
	}
	return chosen(text)
}

func (d *dataMount) useClones(ctx context.Context) cluster.Response {
	mount := d.mount()
	// A clone that does not run learns of the choice from the others.
	if err := d.persuade(ctx, datamount.UseClones, func(o datamount.Opinion) bool { return o.Settled }); err != nil {
		return cluster.OutcomeFailed.Response(err.Error())
	}
	text := fmt.Sprintf("The data of %s stays the database, and %s clones it", cluster.JoinNames(d.nodes.Clones, " and "), d.nodes.Original)
	if isEmpty := mount.Cluster == "" && !mount.Single; isEmpty {
		return chosen(text)
	}
	if err := d.stepAside(mount.Single); err != nil {
		return cluster.OutcomeFailed.Response(err.Error())
	}
	return chosen(text + ". What was in its mount stays there in " + datamount.AsidePattern + ", until you delete it")
}

func chosen(text string) cluster.Response {
	return cluster.OutcomeDone.Response(text + ". To follow the nodes, of which some may restart: pgquorum status --wait")
}

// persuade announces a choice, and waits until the clones follow it: all for the mount, and those that were heard for the clones.
func (d *dataMount) persuade(ctx context.Context, choice datamount.Choice, follows func(datamount.Opinion) bool) error {
	spared := 0
	if choice == datamount.UseClones {
		spared = len(d.lacking(func(datamount.Opinion) bool { return true }))
	}
	d.announce(choice)
	ctx, cancel := context.WithTimeout(ctx, choiceWait)
	defer cancel()
	if err := poll.Until(ctx, mountPoll, func() (bool, error) { return len(d.lacking(follows)) <= spared, nil }); err != nil {
		return fmt.Errorf("there is no answer from %s: run docker compose up -d, and see pgquorum status", cluster.JoinNames(d.lacking(follows), " and "))
	}
	return nil
}

// recover runs pgquorum recover on this node. Without the cluster's id, that is a dry run.
func (d *dataMount) recover(ctx context.Context, clusterID string) cluster.Response {
	if waits := d.n.forming.Load(); waits != nil { // as for a raft log that the archive has caught in the middle of a write
		return cluster.OutcomeRefused.Response(waits.why)
	}
	r, err := d.n.operator.Execute(ctx, cluster.Request{Op: cluster.OpRecover, Old: clusterID})
	if err != nil {
		return cluster.OutcomeUnknown.Response(err.Error())
	}
	return r
}

// stepAside has this node restart with an empty volume, once the command has had its answer.
func (d *dataMount) stepAside(single bool) error {
	if err := d.volume.OrderAside(single); err != nil {
		return err
	}
	go func() {
		waitForExecs(procfs.List)
		d.n.fail(errStepsAside)
	}()
	return nil
}

func (d *dataMount) mount() datamount.Mount {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.original.Mount(d.clusterID())
}

func (d *dataMount) announce(choice datamount.Choice) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.original.Choose(choice)
	wake(d.news)
}

func (d *dataMount) lacking(wanted func(datamount.Opinion) bool) []cluster.NodeName {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.original.Lacking(d.nodes.Clones, wanted)
}
