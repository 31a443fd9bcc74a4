// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/api/doctor"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/node/scrub"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/pgformat/pages"
)

// A scrub reads all pages of the data directory to find damaged ones. Package scrub does that. This file connects it to
// the node, and passes on Postgres' count of checksum failures, a change of which starts a scrub early.

const checksumPollInterval = 5 * time.Second

// pageWatch is a data node's scrubber, with the poll that tells it of checksum failures (PROTOCOL 24.3).
type pageWatch struct {
	*scrub.Scrubber
	pg     pgctl.PageServer
	pollAt atomic.Int64 // a time of Now
}

func newPageWatch(n *node, pg pgctl.PageServer) *pageWatch {
	o := &n.opt
	return &pageWatch{pg: pg, Scrubber: scrub.New(scrub.Options{
		DataDir: o.Postgres.DataDir, StateDir: o.Postgres.StateDir, Every: time.Duration(o.Config.Scrub), Rate: int64(o.Config.ScrubRate),
		Server: pg, Children: o.Children, After: n.pulse.After, Log: n.log, Tell: func(e agent.ScrubSeen) { n.loop.Post(e) },
	})}
}

// poll is a step of maintenance. w may be nil.
func (w *pageWatch) poll(ctx context.Context) error {
	if w == nil || int64(Now()) < w.pollAt.Load() {
		return nil
	}
	w.pollAt.Store(int64(Now() + checksumPollInterval))
	n, err := w.pg.ChecksumFailures(ctx)
	if err == nil {
		w.CountFailures(n)
	}
	return err
}

// checkPageFormat tells doctor if a scrub finds less than usual. That may be intended, so it fails no check.
func checkPageFormat(dataDir string) []status.Check {
	c := status.Check{Name: "pages", State: doctor.Note}
	const off = "data checksums are off, so only page headers are verified, and most damage goes unnoticed. "
	obstacle := adopted.Load(dataDir).NoChecksums
	switch dir, err := pages.Open(dataDir); {
	case errors.Is(err, pages.ErrUnsupported):
		c.Text = err.Error()
	case err == nil && !dir.Checksums && obstacle != "":
		c.Text = off + "They cannot safely be enabled: " + obstacle
	case err == nil && !dir.Checksums:
		c.Text = off + "See docs/guides/swap.md#enable-checksums"
	default:
		return nil
	}
	return []status.Check{c}
}
