// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/walmark"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/transport"
	"github.com/pgquorum/pgquorum/volume/datamount"
)

// In a swapped project on one host, the original node has the user's own data mount, and the other nodes are its clones. Package
// datamount decides whether that mount has been exchanged (PROTOCOL 9.19). This file carries its reports in the Hello of each link,
// which is exchanged even if the link is refused, and stores its stamps. datamount_choice.go has the user's answer.

const (
	mountFile = "datamount.json"
	// stampInterval is how often a mount whose WAL has grown gets a new stamp. Each costs every node one small synced file.
	stampInterval = 10 * time.Second
	// mountPoll is how often a wait for the other nodes looks at the clock.
	mountPoll = 100 * time.Millisecond
)

// mountRecord is the content of mountFile.
type mountRecord struct {
	datamount.Memory        // on the original node, only the stamp
	Created          string `json:"created,omitempty"` // of the state directory in which a clone has written this
}

// dataMount is a node's part in that. Its methods allow for nil, which stands for any other layout.
type dataMount struct {
	n       *node
	nodes   datamount.Nodes
	volume  datamount.Volume
	created string // of the state directory

	news     chan struct{} // wakes run
	stops    chan struct{} // the node was asked to stop
	begun    chan struct{} // closed by run when a clone may start raft
	choosing sync.Mutex    // held while a choice is carried out

	mu       sync.Mutex          // never held during I/O, because every Hello needs it
	original *datamount.Original // exactly one of these two is set
	clone    *datamount.Clone
}

// openDataMount reads what the volume knows of the user's mount. The node's cluster id must be loaded.
func openDataMount(n *node) (*dataMount, error) {
	o := &n.opt
	if o.Config.OriginalNode == "" {
		return nil, nil
	}
	d := &dataMount{
		n: n, nodes: datamount.Nodes{Original: cluster.NodeName(o.Config.OriginalNode)},
		volume:  datamount.Volume{DataDir: o.Postgres.DataDir, StateDir: o.Postgres.StateDir},
		created: mounts.BirthTime(o.Postgres.StateDir),
		news:    make(chan struct{}, 1), stops: make(chan struct{}, 1), begun: make(chan struct{}),
	}
	d.nodes.Clones = slices.DeleteFunc(slices.Clone(o.Formed.Peers), func(name cluster.NodeName) bool { return name == d.nodes.Original })
	record, err := d.load()
	if err != nil {
		return nil, err
	}
	if o.Agent.Name == d.nodes.Original {
		_, record.Stamp.Project = o.Config.GivenNames()
		record.Stamp.Created = d.created
		d.original = datamount.NewOriginal(datamount.Mount{Boot: o.Agent.Boot.ID, Single: d.hasSingle(), Stamp: record.Stamp})
		return d, nil
	}
	if record.Created != d.created { // this clone was copied along with the mount, so it is not the original project's
		record.Stamp.Created = ""
	}
	d.clone = datamount.NewClone(record.Memory, d.clusterID() != "", len(d.nodes.Clones)-1, Now())
	return d, nil
}

// load reads mountFile. A missing one is written now, because later the disk may be full.
func (d *dataMount) load() (record mountRecord, err error) {
	err = d.n.files.read(mountFile, &record)
	if !errors.Is(err, os.ErrNotExist) {
		return record, err
	}
	// A volume of an older release has no stamp, but still tells an empty mount from its own. After a recovery, the mount may be lost.
	if raft.Exists(d.n.raftDir()) && len(d.n.formerClusters) == 0 {
		record.Cluster = d.clusterID()
	}
	return record, d.n.files.rewrite(mountFile, record)
}

// hasSingle reports whether the mount has the data of a single server that no cluster has adopted.
func (d *dataMount) hasSingle() bool {
	if raft.Exists(d.n.raftDir()) {
		return d.volume.HasSingle()
	}
	isBeingAdopted := d.clusterID() != ""
	return !isBeingAdopted && (d.n.opt.Old.Adopt != "" || d.n.opt.Old.Waits != "")
}

func (d *dataMount) clusterID() string { return *d.n.clusterID.Load() }

// entering must precede the node's entry into a cluster, which takes any single server's data along.
func (d *dataMount) entering() {
	if d == nil || d.original == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.original.Adopted()
}

// report returns this node's part of a Hello.
func (d *dataMount) report() json.RawMessage {
	if d == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	var r datamount.Report
	if d.original != nil {
		r.Mount = new(d.original.Mount(d.clusterID()))
	} else {
		r.Opinion = new(d.clone.Opinion())
	}
	text, _ := json.Marshal(r) // plain values
	return text
}

// checkPeer takes a peer's report, and refuses the link between an exchanged mount and a clone. It precedes all other checks of a
// link, which would take the mount for a failed node's, and exclude it for good.
func (d *dataMount) checkPeer(h transport.Hello) error {
	if d == nil || !slices.Contains(d.n.opt.Formed.Peers, h.Name) {
		return nil
	}
	var r datamount.Report
	if err := json.Unmarshal(h.DataMount, &r); err != nil && len(h.DataMount) > 0 {
		return fmt.Errorf("read what %s says about the data mount: %w", h.Name, err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	defer wake(d.news)
	if d.original != nil {
		return d.checkClone(h, r)
	}
	ours := d.clusterID()
	// The user has run pgquorum recover or pgquorum leave on the original node, and those have their own rules.
	if isSuccessor := slices.Contains(h.Former, ours) || (h.Demoted != nil && h.Demoted.Cluster == ours); isSuccessor {
		return nil
	}
	d.clone.Hear(h.Name, r, Now())
	d.clone.Step(ours, d.n.hasLeader.Load(), Now())
	if differs := d.clone.Opinion().Differs; r.Mount != nil && differs != datamount.None {
		return d.refusal(differs)
	}
	return nil
}

func (d *dataMount) checkClone(h transport.Hello, r datamount.Report) error {
	d.original.Hear(h.Name, r)
	if r.Opinion == nil {
		return nil
	}
	if r.Opinion.About == d.n.opt.Agent.Boot.ID && r.Opinion.Differs != datamount.None {
		return d.refusal(r.Opinion.Differs)
	}
	// The clone has yet to judge. If this is an archive of its cluster's predecessor, the other checks would act on that first.
	ours, theirs := d.clusterID(), r.Opinion.Memory.Cluster
	if ours != "" && theirs != "" && theirs == h.Cluster && theirs != ours && !slices.Contains(d.n.formerClusters, theirs) {
		return d.refusal(datamount.OtherCluster)
	}
	return nil
}

func (d *dataMount) refusal(differs datamount.Difference) error {
	return fmt.Errorf("%s: see pgquorum status on %s", d.nodes.Finding(differs), d.nodes.Original)
}

// question returns what the user has to decide before this node goes on, or "".
func (d *dataMount) question() string {
	if d == nil || d.n.hasLeader.Load() {
		return ""
	}
	switch differs := d.differs(); {
	case differs == datamount.None:
		return ""
	case d.endsCluster():
		return d.nodes.Progress(d.stopped())
	default:
		return d.nodes.Question(differs, d.stopped())
	}
}

// stopped returns the peers that have not answered their last dial. One that refuses the link has answered.
func (d *dataMount) stopped() []cluster.NodeName {
	tr := d.n.tr.Load()
	refusing := tr.Refusals()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(tr.Unreached())), func(name cluster.NodeName) bool { return slices.Contains(refusing, name) })
}

func (d *dataMount) differs() datamount.Difference {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.original != nil {
		return d.original.Differs()
	}
	return d.clone.Opinion().Differs
}

// await holds a clone back until it may start raft. stopped reports a stop request before that.
func (d *dataMount) await(ctx context.Context) (stopped bool, err error) {
	if d == nil || d.clone == nil {
		return false, nil
	}
	defer d.n.forming.Store(nil)
	logged := waitLog{at: Now()} // an ordinary start passes in silence
	tick := time.NewTicker(mountPoll)
	defer tick.Stop()
	for {
		select {
		case <-d.begun:
			return false, nil
		case <-ctx.Done():
			return true, nil
		case <-d.n.opt.Stop:
			return true, nil
		case err := <-d.n.fatal:
			return false, err
		case <-tick.C:
			wake(d.news)
			d.n.reportWaiting(&logged, d.waitReason())
		}
	}
}

func (d *dataMount) waitReason() waitReason {
	if question := d.question(); question != "" {
		return waitReason{why: question, inactive: true}
	}
	return waitReason{why: fmt.Sprintf("waiting up to %.0f s for %s, which has your data mount", datamount.Patience.Seconds(), d.nodes.Original)}
}

// stopping gives the mount a last stamp, so that every archive of this start is older.
func (d *dataMount) stopping() {
	if d != nil {
		wake(d.stops)
	}
}

// leaderChanged lets a clone that has joined begin to remember the mount.
func (d *dataMount) leaderChanged() {
	if d != nil {
		wake(d.news)
	}
}

func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// run stores stamps and tells the peers of changes, until ctx ends.
func (d *dataMount) run(ctx context.Context) error {
	if d.original != nil {
		d.runOriginal(ctx)
		return nil
	}
	return d.runClone(ctx)
}

func (d *dataMount) runOriginal(ctx context.Context) {
	var stampedAt walmark.Mark
	var asked datamount.Difference
	told := d.report()
	for due := d.n.pulse.After(stampInterval); ; {
		changed := false
		select {
		case <-ctx.Done():
			return
		case <-d.news:
		case <-d.stops:
			changed = true
		case <-due:
			mark := *d.n.files.mark.saved.Load()
			changed, stampedAt, due = mark != stampedAt, mark, d.n.pulse.After(stampInterval)
		}
		d.stamp(changed)
		told = d.tell(told)
		if differs := d.differs(); differs != asked {
			asked = differs
			d.logQuestion(d.question())
		}
	}
}

func (d *dataMount) logQuestion(question string) {
	if question != "" {
		d.n.log.Error("this node takes no part", "reason", question)
	}
}

func (d *dataMount) stamp(changed bool) {
	d.mu.Lock()
	next, due := d.original.Unstored(changed)
	d.mu.Unlock()
	if !due || !d.store(mountRecord{Stamp: next}) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.original.Stored(next)
}

func (d *dataMount) runClone(ctx context.Context) error {
	defer d.remember() // the stamp of the original node's stop may have only just arrived
	begin := sync.OnceFunc(func() { close(d.begun) })
	for told := d.report(); ; {
		d.mu.Lock()
		d.clone.Step(d.clusterID(), d.n.hasLeader.Load(), Now())
		begun, stepsAside := d.clone.Begun(), d.clone.MustStepAside()
		d.mu.Unlock()
		if stepsAside {
			return errors.Join(d.volume.OrderAside(false), errStepsAside)
		}
		if begun {
			begin()
		}
		d.remember()
		told = d.tell(told)
		select {
		case <-ctx.Done():
			return nil
		case <-d.news:
		}
	}
}

func (d *dataMount) remember() {
	d.mu.Lock()
	memory, due := d.clone.Unstored(d.clusterID())
	d.mu.Unlock()
	if !due || !d.store(mountRecord{Memory: memory, Created: d.created}) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.clone.Stored(memory)
}

// store reports whether it has succeeded. The node goes on without, since the last stamp stays valid.
func (d *dataMount) store(r mountRecord) bool {
	err := d.n.files.rewrite(mountFile, r)
	if err != nil {
		d.n.log.Warn("could not store the stamp of the data mount", "err", err)
	}
	return err == nil
}

// tell sends the report again if it is not the one that was told last, and returns it.
func (d *dataMount) tell(told json.RawMessage) json.RawMessage {
	report := d.report()
	if !slices.Equal(report, told) {
		d.n.tr.Load().RefreshHello()
	}
	return report
}
