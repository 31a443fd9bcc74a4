// SPDX-License-Identifier: Apache-2.0

package gauge

import (
	"context"
	"math"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/cgroup"
)

// Latency alone cannot tell a slow machine from a busy one. So a node's sample has three parts: the time of an fsync,
// the load that its disk and network have carried since the last sample, and on request trials, which measure how much
// they can carry. All nodes take their samples at the same time, so that they can be compared.

// maxLoadAge is the longest time over which an average still says something about the present load.
const maxLoadAge = 20 * time.Second

// Gauge takes one sample at a time. Its zero value is ready.
type Gauge struct {
	disk                    disk
	ops, bytes, sent, heard counter
}

// Order is what to measure.
type Order struct {
	Dir     string                // on the disk
	Disk    bool                  // with a trial
	Links   []cluster.Incarnation // the peers whose network paths get a trial
	TryLink func(context.Context, cluster.Incarnation) (cluster.LinkSample, error)
}

// Measure returns when ctx ends at the latest, even if the disk hangs. Its own trials do not count as load.
func (g *Gauge) Measure(ctx context.Context, o Order) (s cluster.SpeedSample) {
	s.Traffic = g.traffic()
	var mu sync.Mutex
	var trials sync.WaitGroup
	for _, to := range o.Links {
		trials.Go(func() {
			if l, err := o.TryLink(ctx, to); err == nil {
				mu.Lock()
				defer mu.Unlock()
				s.Links = append(s.Links, l)
			}
		})
	}
	s.Fsync = g.disk.timeFsync(ctx, o.Dir)
	s.DiskOps, s.DiskBytes = g.diskLoad()
	if o.Disk && s.Fsync != 0 {
		s.TrialWrites = g.disk.try(ctx, o.Dir)
		g.diskLoad() // restarts the counters after the trial
	}
	trials.Wait()
	if len(o.Links) > 0 {
		g.traffic()
	}
	return s
}

func (g *Gauge) diskLoad() (ops, bytes int64) {
	ops, bytes = cgroup.DiskUsage(cgroup.Dir)
	return g.ops.rate(time.Now(), ops), g.bytes.rate(time.Now(), bytes)
}

func (g *Gauge) traffic() int64 {
	text, _ := os.ReadFile("/proc/net/dev")
	heard, sent := parseTraffic(string(text))
	return max(g.heard.rate(time.Now(), heard), g.sent.rate(time.Now(), sent))
}

// parseTraffic adds up the bytes of all interfaces but the loopback.
func parseTraffic(text string) (heard, sent int64) {
	for line := range strings.Lines(text) {
		name, counts, _ := strings.Cut(line, ":")
		if strings.TrimSpace(name) != "lo" {
			heard, sent = heard+column(counts, 0), sent+column(counts, 8)
		}
	}
	return heard, sent
}

func column(line string, i int) (n int64) {
	if f := strings.Fields(line); i < len(f) {
		n, _ = strconv.ParseInt(f[i], 10, 64)
	}
	return n
}

// counter is the last reading of one of the kernel's totals.
type counter struct {
	total int64
	at    time.Time
}

// rate returns the growth per second since the last reading, or zero if that is too old.
func (c *counter) rate(now time.Time, total int64) int64 {
	grown, elapsed := total-c.total, now.Sub(c.at)
	*c = (counter{total, now})
	if grown < 0 || elapsed <= 0 || elapsed > maxLoadAge {
		return 0
	}
	return int64(math.Ceil(float64(grown) / elapsed.Seconds()))
}
