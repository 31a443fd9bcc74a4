// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/basebackup"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Setup is what an Archiver is told once.
type Setup struct {
	Address     string
	Credentials bucket.Credentials
	Keep        time.Duration // any moment of this time can be restored

	Cluster, Node string
	DataDir       string
	TrialDir      string // for a trial restore; on the volume of the data
	CopyFile      string // there too: it says that the address belongs to another cluster
	VolumeFile    string // there too: by it a copy of the volume is told from the original
	Program       string // the path of our own
	NoTrial       bool   // no trial restores are made, or expected
}

// Scene is the cluster as an Archiver needs to see it. It comes again whenever it has changed.
type Scene struct {
	Cluster  string // its id; empty: there is none yet
	Self     cluster.Incarnation
	Primary  bool // this node serves
	Follows  bool // it is a standby that streams
	Timeline cluster.Timeline
	Before   cluster.History
	End      cluster.LSN     // how far this node has flushed the WAL
	Told     cluster.Archive // by the primary
	Standbys []Candidate     // the other nodes with data
	Server   basebackup.Server
	Asked    int // how often an operator has asked for a base backup

	Epoch    cluster.Epoch
	Folder   string   // ends the name of the line since a takeover
	Claiming bool     // all nodes know claims
	Claims   []string // the tokens that the cluster has committed

	// Stopped marks the last scene of a node. Timeline and Before are then those of the last promotion, and End is zero unless the next
	// timeline was to begin there.
	Stopped bool
	Elected bool   // in the last scene: no other node was elected after this one
	Wrote   *Scene // in the last scene: the last one in which this node was the writer. A hand-over kills the Archiver that knew
}

// Archiver does the work of one node for the backups. It lives in a process of its own, which a fence may kill at any moment: what is
// missing in the bucket is all the state that there is.
type Archiver struct {
	Setup
	Bucket bucket.Bucket
	Log    *slog.Logger
	Tell   func(cluster.Archive)                                                  // what has changed; it must not block
	Run    func(ctx context.Context, args []string, input string) (string, error) // runs the image's postgres

	mu      sync.Mutex
	scene   Scene
	changed chan struct{} // closed when the scene changes
	reigned Scene         // the last one in which this node was the primary
	writer  writer
	asking  writer          // the question that was open when Work ended
	said    cluster.Archive // what this node knows
	told    cluster.Archive // and what it has told of that
	level   time.Time       // when the archive had everything last; only the primary knows
	folder  string          // of which said tells
	hole    bool            // WAL is missing for ever
	wrong   troubles
}

// troubles are what an operator has to know, by the part that says it.
type troubles struct {
	shipping, basing, trying string
	walError, listError      string // at once, for somebody who waits
}

func (t troubles) String() string {
	for _, s := range []string{t.shipping, t.basing, t.trying} {
		if s != "" {
			return "backups: " + s
		}
	}
	return ""
}

// See takes a new scene. A standby notes what the primary says of the bucket: as the next one it goes on from there, also while the
// bucket does not answer.
func (a *Archiver) See(s Scene) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if s.Primary && !a.scene.Primary {
		a.level = time.Now().Add(-time.Duration(a.said.AgeS) * time.Second)
	}
	if s.Primary && s.reign() != a.reigned.reign() { // what it knew as an earlier primary is out of date
		a.said, a.wrong = ofBucket(ofNode(a.said), a.said), troubles{}
	}
	if s.Cluster != "" && s.Folder != a.folder { // nothing is known of a new folder
		a.said, a.folder = ofNode(a.said), s.Folder
	}
	if a.scene = s; s.Primary {
		a.reigned = s
	} else if s.Told.Sent != 0 || s.Told.AgeS != 0 {
		a.said = ofBucket(a.said, s.Told)
	}
	a.tell()
	if a.changed != nil {
		close(a.changed)
	}
	a.changed = make(chan struct{})
}

// look returns the scene, and what tells of the next one.
func (a *Archiver) look() (Scene, <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.changed == nil {
		a.changed = make(chan struct{})
	}
	return a.scene, a.changed
}

// say changes what this node tells.
func (a *Archiver) say(change func(*cluster.Archive, *troubles)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change(&a.said, &a.wrong)
	a.tell()
}

// tell tells what has changed. Only the primary speaks for the backups. The caller has the lock.
func (a *Archiver) tell() {
	a.said.KeepS = int64(a.Keep.Seconds())
	now := ofNode(a.said)
	if a.scene.Primary {
		a.said.AgeS, a.said.Trouble = int64(time.Since(a.level).Seconds()), a.wrong.String()
		a.said.Blocked = cmp.Or(a.wrong.walError, a.wrong.listError)
		now = a.said
	}
	if now != a.told {
		a.told = now
		a.Tell(now)
	}
}

// ofNode is what every node says of its own work.
func ofNode(s cluster.Archive) cluster.Archive {
	return cluster.Archive{Oldest: s.Oldest, KeepS: s.KeepS, Made: s.Made, Failed: s.Failed, Doing: s.Doing, Volume: s.Volume}
}

// ofBucket is s with what another one says of the bucket. That stays true when the primary changes.
func ofBucket(s, other cluster.Archive) cluster.Archive {
	s.AgeS, s.Last, s.Since, s.Tried, s.TriedS = other.AgeS, other.Last, other.Since, other.Tried, other.TriedS
	s.TrialOverdue = other.TrialOverdue
	return s
}

// Work archives until ctx ends.
func (a *Archiver) Work(ctx context.Context) {
	_ = os.RemoveAll(a.TrialDir)
	a.lookAtVolume()
	var all sync.WaitGroup
	all.Go(func() { a.ship(ctx) })
	all.Go(func() { a.makeBases(ctx) })
	all.Go(func() { // the age grows also while ship waits for the bucket
		for ; ctx.Err() == nil; wait(ctx, nil, lookEvery) {
			a.say(func(*cluster.Archive, *troubles) {})
		}
	})
	all.Go(func() {
		for last := ""; ctx.Err() == nil; wait(ctx, nil, objectEvery) {
			a.object(ctx, &last)
		}
	})
	all.Go(func() {
		var c claimer
		for ; ctx.Err() == nil; wait(ctx, nil, lookEvery) {
			a.adoptVolume()
			a.renewClaim(ctx, &c, time.Now())
		}
	})
	all.Wait()
}

// open finds the line of the cluster, or begins it.
func (a *Archiver) open(ctx context.Context, at Scene) (*Line, error) {
	c, err := wal.ReadControl(a.DataDir)
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(filepath.Join(a.DataDir, "PG_VERSION"))
	if err != nil {
		return nil, err
	}
	major, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return nil, err
	}
	id := LineID(at.Cluster, major)
	if at.Folder != "" {
		id += "-" + at.Folder
	}
	return openLine(ctx, a.Bucket, Facts{
		ID: id, Cluster: a.Cluster, System: c.SystemID, Postgres: major, Segment: c.WALSegmentSize, Began: time.Now().UTC(),
	})
}

// reign is what a shipper is made for.
type reign struct {
	cluster  string
	timeline cluster.Timeline
	primary  bool
	folder   string
}

func (s Scene) reign() reign { return reign{s.Cluster, s.Timeline, s.Primary, s.Folder} }

func (s Scene) lineage(l *Line) lineage { return lineage{s.Timeline, s.Before, uint64(l.Segment)} }

const (
	againFirst  = time.Second
	againMost   = time.Minute
	lookEvery   = time.Second
	lateArchive = 10 * time.Minute // when an operator is told
	failsTold   = 30 * time.Second // the same, if the bucket answers with errors
	neverWorked = 5 * time.Second  // the same, if nothing could be sent since the start: he is probably setting it up
)

// ship sends WAL as long as this node is the primary, and as a standby what the primary has not.
func (a *Archiver) ship(ctx context.Context) {
	var s *shipper
	var of reign
	var question turn
	r := record{begun: time.Now()}
	defer func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.asking = writer{of, question}
	}()
	for ctx.Err() == nil {
		at, changed := a.look()
		if !at.Primary && at.Told.Refused == sumOf([]byte(a.place(at))) {
			_ = a.markCopy(at) // it is tried again with the next scene
		}
		if at.Cluster == "" || !at.Primary && (!at.Follows || at.Told.LackTo == 0) {
			s, question = nil, turn{}
			wait(ctx, changed, time.Minute)
			continue
		}
		if now := at.reign(); of != now {
			s, of, question = nil, now, turn{}
		}
		may, more, err := true, false, error(nil)
		if at.Primary {
			may, err = a.mayWrite(ctx, &question, at, time.Now())
			a.sayCopy(at, err)
		}
		if may {
			more, err = a.shipOne(ctx, &s, at)
		}
		if at.Primary {
			a.report(&r, s, at, err)
		}
		switch {
		case err != nil:
			r.again = min(max(2*r.again, againFirst), againMost)
			a.backOff(ctx, at, r.again)
		case !more:
			r.again = 0
			wait(ctx, nil, lookEvery)
		}
	}
}

// backOff waits after an error. An operator's request ends the wait, and so does a new reign: the cause may be gone.
func (a *Archiver) backOff(ctx context.Context, at Scene, most time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	for ctx.Err() == nil {
		now, changed := a.look()
		if now.Asked != at.Asked || now.reign() != at.reign() {
			return
		}
		wait(ctx, changed, most)
	}
}

func (a *Archiver) shipOne(ctx context.Context, s **shipper, at Scene) (more bool, err error) {
	if *s == nil {
		l, err := a.open(ctx, at)
		if err != nil {
			return false, err
		}
		*s = &shipper{line: l, dir: filepath.Join(a.DataDir, "pg_wal"), of: at.lineage(l), now: time.Now}
	}
	if at.Primary {
		var others []cluster.LSN
		for _, o := range at.Standbys {
			others = append(others, o.Oldest)
		}
		return (*s).step(ctx, at.End, others...)
	}
	oldest, err := wal.Oldest((*s).dir, (*s).line.Segment)
	if err != nil {
		return false, err
	}
	a.say(func(out *cluster.Archive, _ *troubles) { out.Oldest = oldest })
	return (*s).help(ctx, span{at.Told.LackFrom, at.Told.LackTo}, at.End)
}

// record is how the sending goes.
type record struct {
	begun  time.Time
	end    cluster.LSN
	worked bool
	again  time.Duration
	said   string // the error that was logged last
}

var errSlow = errors.New("changes come faster than the bucket takes them")

// report tells how far the archive is.
func (a *Archiver) report(r *record, s *shipper, at Scene, err error) {
	now := time.Now()
	sent := cluster.LSN(0)
	if s != nil {
		sent = s.sent
	}
	r.worked = r.worked || err == nil && s != nil
	a.mu.Lock()
	if sent != 0 && sent >= min(r.end, at.End) { // until now it had all that there was
		a.level = now
	}
	age := now.Sub(a.level)
	a.mu.Unlock()
	r.end = at.End
	trouble := s.waiting()
	if age > lateArchive || err != nil && (age > failsTold || !r.worked && now.Sub(r.begun) > neverWorked) {
		trouble = "the archive is " + age.Round(time.Second).String() + " behind: " + cmp.Or(err, errSlow).Error()
		if sent != 0 {
			trouble += "; every node keeps " + cluster.RoughSize(uint64(at.End-min(sent, at.End))) + " of WAL for it"
		}
	}
	said := ""
	if err != nil {
		said = err.Error()
	}
	if errors.Is(err, errOther) {
		said += " " + doubtWayOut
		trouble = said
	}
	if said != r.said {
		if r.said = said; err != nil {
			a.Log.Warn("wal is not archived", "err", said)
		} else {
			a.Log.Info("wal is archived again")
		}
	}
	if s != nil && s.hole {
		a.Log.Warn("wal is missing in the archive for ever: some moments cannot be restored, and another base backup begins")
	}
	a.say(func(out *cluster.Archive, t *troubles) {
		t.shipping, t.walError, out.Doubt = trouble, said, errors.Is(err, errOther)
		out.LackFrom, out.LackTo = 0, 0
		if s != nil && s.known {
			a.hole, s.hole = a.hole || s.hole, false // at once with Sent, up to which list looks for the hole
			out.Until, out.Sent = s.of.start(s.next), s.sent
			out.LackFrom, out.LackTo = s.lacks.From, s.lacks.To
		}
	})
}

// wait returns when something happens, when some time is over, or when ctx ends.
func wait(ctx context.Context, changed <-chan struct{}, most time.Duration) {
	t := time.NewTimer(most)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-t.C:
	}
}
