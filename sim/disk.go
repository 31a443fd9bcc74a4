// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// disk is the device of a volume: how fast it is, how full, and whether it works.
type disk struct {
	w    *World
	slow float64       // how many times as long an fsync takes; zero: as usual
	iops int           // writes a second, of which an fsync needs one; zero: no limit
	hung time.Duration // until when no fsync ends
	fail time.Duration // until when every write fails

	writes int64 // so far

	tight   time.Duration // until when other files leave little free space
	left    uint64        // how much disk space they leave
	ballast bool          // PROTOCOL 5.6.a
}

const (
	diskSize     = 20 << 30
	diskFree     = 10 << 30
	walSegment   = 16 << 20
	promoteNeeds = walSegment + 1<<20 // the first segment of the timeline, and a history file
)

// free is what Postgres may still write.
func (d *disk) free() uint64 {
	if d.w.now < d.tight {
		return d.left
	}
	return diskFree
}

func (d *disk) limitFreeSpace(left uint64, t time.Duration) { d.left, d.tight = left, d.w.now+t }

func (d *disk) makeBallast() error {
	if d.broken() || d.free() < cluster.BallastSize {
		return errDisk
	}
	d.ballast = true
	d.left -= min(d.left, cluster.BallastSize)
	return nil
}

func (d *disk) releaseBallast() {
	if d.ballast {
		d.ballast = false
		d.left += cluster.BallastSize
	}
}

func (v *volume) space() cluster.Space {
	if v.pg.kind != cluster.DiskPresent {
		return cluster.Space{}
	}
	s := cluster.Space{Known: true, Size: diskSize, Free: v.disk.free(), Segment: walSegment}
	if v.disk.ballast {
		s.Ballast = cluster.BallastSize
	}
	return s
}

// watchSpace imitates what tells the machine about the device.
func (l *container) watchSpace() {
	s := l.vol.space()
	l.post(agent.SpaceSeen{Space: s})
	l.after(byAgent, s.PollInterval(), l.watchSpace)
}

// setReadOnly has Postgres refuse new writes, or accept them again (PROTOCOL 12.11).
func (j *job) setReadOnly() {
	if j.l.pg == nil {
		j.finish(agent.Result{}, errNotRunning)
		return
	}
	j.l.pg.refuses = j.t.Refuse
	j.finish(agent.Result{}, nil)
}

var errDisk = errors.New("no space left on device, or an error of it")

func (d *disk) broken() bool { return d.w.now < d.fail }

func (d *disk) heal() { d.slow, d.iops, d.hung, d.fail, d.tight = 0, 0, 0, 0, 0 }

func (v *volume) broken() bool { return v.disk.broken() }

func (d *disk) failWrites(t time.Duration) { d.fail = max(d.fail, d.w.now+t) }

// fsync takes from a to b microseconds, more on a slow disk.
func (d *disk) fsync(a, b int64) time.Duration {
	t := d.w.us(a, b)
	if d.slow > 1 {
		t = time.Duration(float64(t) * d.slow)
	}
	if d.iops > 0 {
		t += time.Second / time.Duration(d.iops)
	}
	return t
}

// fsync calls fn when everything written before is durable. On a hung disk that is soon after the disk works again.
func (l *container) fsync(c processClass, a, b int64, fn func()) {
	d := &l.vol.disk
	if left := d.hung - d.w.now; left > 0 {
		l.after(c, min(left, 100*time.Millisecond), func() { l.fsync(c, a, b, fn) })
		return
	}
	d.writes++
	l.after(c, d.fsync(a, b), fn)
}

// diskFailed ends PID 1, because a failed fsync is never tried again (PROTOCOL 4.9). Then the container starts again.
func (l *container) diskFailed(what string) {
	l.trace("%s: %v: PID 1 ends", what, errDisk)
	l.end(false)
	l.w.after(time.Second, l.n.start)
}
